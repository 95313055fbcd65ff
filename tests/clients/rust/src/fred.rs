//! The needs of the crate `fred`, in both versions of the protocol.

use std::collections::BTreeMap;
use std::future::Future;

use fred::prelude::*;
use fred::types::RespVersion;

use crate::{case, runtime};

pub fn cases(address: &str) {
    for (protocol, version) in [("resp2", RespVersion::RESP2), ("resp3", RespVersion::RESP3)] {
        let runtime = runtime();
        let mut config = Config::from_url(&format!("redis://{address}/5")).expect("an address");
        config.version = version;
        let builder = Builder::from_config(config);
        let client = builder.build().expect("a client");
        runtime.block_on(client.init()).expect("a connection");
        runtime.block_on(client.flushall::<()>(false)).expect("an empty database");
        let run = |name: &str, task: &mut dyn FnMut() -> Result<(), Error>| {
            case(&format!("{protocol} {name}"), || task().unwrap());
        };
        let wait = |task: std::pin::Pin<Box<dyn Future<Output = Result<(), Error>> + '_>>| runtime.block_on(task);
        run("set and get", &mut || wait(Box::pin(values(&client))));
        run("a hash, a list, a sorted set", &mut || wait(Box::pin(collections(&client))));
        run("a pipeline, and a transaction", &mut || wait(Box::pin(together(&client))));
        run("a list that is waited for", &mut || wait(Box::pin(blocking(&client))));
        run("a channel", &mut || wait(Box::pin(channel(&builder, &client))));
        let _ = runtime.block_on(client.quit());
    }
}

async fn values(client: &Client) -> Result<(), Error> {
    client.set::<(), _, _>("a", "one", Some(Expiration::EX(60)), None, false).await?;
    assert_eq!(client.get::<Option<String>, _>("a").await?.as_deref(), Some("one"));
    assert_eq!(client.get::<Option<String>, _>("nothing").await?, None);
    client.mset(vec![("k1", 1), ("k2", 2)]).await?;
    assert_eq!(client.mget::<Vec<Option<i64>>, _>(vec!["k1", "k3", "k2"]).await?, [Some(1), None, Some(2)]);
    assert_eq!(client.incr_by::<i64, _>("n", 5).await?, 5);
    assert!(client.incr::<i64, _>("a").await.is_err());
    Ok(())
}

async fn collections(client: &Client) -> Result<(), Error> {
    client.hset::<(), _, _>("h", vec![("a", 1), ("b", 2)]).await?;
    let found: BTreeMap<String, i64> = client.hgetall("h").await?;
    assert_eq!(found.into_values().collect::<Vec<_>>(), [1, 2]);
    client.rpush::<(), _, _>("l", vec![1, 2, 3]).await?;
    assert_eq!(client.lrange::<Vec<i64>, _>("l", 1, -1).await?, [2, 3]);
    client.zadd::<(), _, _>("z", None, None, false, false, vec![(1.5, "a"), (2.0, "b")]).await?;
    assert_eq!(client.zscore::<f64, _, _>("z", "a").await?, 1.5);
    Ok(())
}

async fn together(client: &Client) -> Result<(), Error> {
    let pipeline = client.pipeline();
    pipeline.incr::<(), _>("p").await?;
    pipeline.incr::<(), _>("p").await?;
    assert_eq!(pipeline.all::<Vec<i64>>().await?, [1, 2]);
    let transaction = client.multi();
    transaction.incr::<(), _>("t").await?;
    transaction.incr::<(), _>("t").await?;
    assert_eq!(transaction.exec::<Vec<i64>>(true).await?, [1, 2]);
    Ok(())
}

async fn blocking(client: &Client) -> Result<(), Error> {
    let other = client.clone_new();
    other.init().await?;
    let push = async {
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        client.rpush::<(), _, _>("jobs:2", "one").await
    };
    let (found, pushed) = tokio::join!(other.blpop::<(String, String), _>(vec!["jobs:1", "jobs:2"], 5.0), push);
    pushed?;
    assert_eq!(found?, ("jobs:2".into(), "one".into()));
    other.quit().await
}

async fn channel(builder: &Builder, client: &Client) -> Result<(), Error> {
    let listener = builder.build_subscriber_client()?;
    listener.init().await?;
    let mut messages = listener.message_rx();
    listener.subscribe("news").await?;
    // fred does not wait for the answer to SUBSCRIBE.
    while client.publish::<i64, _, _>("news", "hello").await? == 0 {}
    let message = messages.recv().await.expect("a message");
    assert_eq!((message.channel.to_string().as_str(), message.value.as_string().as_deref()), ("news", Some("hello")));
    listener.quit().await
}

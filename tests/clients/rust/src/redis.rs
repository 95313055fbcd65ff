//! The needs of the crate `redis`, in both versions of the protocol: one connection, and many requests over a shared one.

use redis::{Commands, Connection, RedisResult};

use crate::{case, runtime};

pub fn cases(address: &str) {
    for protocol in ["resp2", "resp3"] {
        let client = redis::Client::open(format!("redis://{address}/4?protocol={protocol}")).expect("an address");
        let mut connection = client.get_connection().expect("a connection");
        redis::cmd("FLUSHDB").exec(&mut connection).expect("an empty database");
        let name = |case: &str| format!("{protocol} {case}");
        values(&mut connection, &name);
        collections(&mut connection, &name);
        together(&client, &mut connection, &name);
        case(&name("many requests over one connection"), || runtime().block_on(shared(&client)));
    }
}

fn values(connection: &mut Connection, name: &impl Fn(&str) -> String) {
    case(&name("set and get"), || {
        let _: () = connection.set_ex("a", "one", 60).unwrap();
        assert_eq!(connection.get::<_, String>("a").unwrap(), "one");
        assert_eq!(connection.get::<_, Option<String>>("nothing").unwrap(), None);
        assert!((1..=60).contains(&connection.ttl::<_, i64>("a").unwrap()));
    });
    case(&name("many keys"), || {
        let _: () = connection.mset(&[("k1", 1), ("k2", 2)]).unwrap();
        assert_eq!(connection.mget::<_, Vec<Option<i64>>>(&["k1", "k3", "k2"]).unwrap(), [Some(1), None, Some(2)]);
        assert_eq!(connection.del::<_, i64>(&["k1", "k2", "k3"]).unwrap(), 2);
    });
    case(&name("numbers"), || {
        assert_eq!(connection.incr::<_, _, i64>("n", 5).unwrap(), 5);
        assert_eq!(connection.incr::<_, _, f64>("f", 0.5).unwrap(), 0.5);
    });
    case(&name("an error tells its kind"), || {
        let result: RedisResult<i64> = connection.lpush("a", 1);
        assert_eq!(result.unwrap_err().code(), Some("WRONGTYPE"));
    });
    case(&name("an iterator"), || {
        let pairs: Vec<(String, i64)> = (0..300).map(|number| (format!("scan:{number}"), number)).collect();
        let _: () = connection.mset(&pairs).unwrap();
        assert_eq!(connection.scan_match::<_, String>("scan:*").unwrap().count(), 300);
    });
}

fn collections(connection: &mut Connection, name: &impl Fn(&str) -> String) {
    case(&name("a hash"), || {
        let _: () = connection.hset_multiple("h", &[("a", 1), ("b", 2)]).unwrap();
        let found: std::collections::BTreeMap<String, i64> = connection.hgetall("h").unwrap();
        assert_eq!(found.into_iter().collect::<Vec<_>>(), [("a".into(), 1), ("b".into(), 2)]);
    });
    case(&name("a list, a set, a sorted set"), || {
        assert_eq!(connection.rpush::<_, _, i64>("l", &[1, 2, 3]).unwrap(), 3);
        assert_eq!(connection.lrange::<_, Vec<i64>>("l", 1, -1).unwrap(), [2, 3]);
        assert_eq!(connection.sadd::<_, _, i64>("s", &[1, 1, 2]).unwrap(), 2);
        let _: () = connection.zadd_multiple("z", &[(1.5, "a"), (2.0, "b")]).unwrap();
        assert_eq!(
            connection.zrange_withscores::<_, Vec<(String, f64)>>("z", 0, -1).unwrap(),
            [("a".into(), 1.5), ("b".into(), 2.0)]
        );
    });
}

fn together(client: &redis::Client, connection: &mut Connection, name: &impl Fn(&str) -> String) {
    case(&name("a pipeline, and a transaction"), || {
        for mut pipeline in [redis::pipe(), redis::pipe().atomic().clone()] {
            let found: (i64, i64) = pipeline.del("t").ignore().incr("t", 1).incr("t", 1).query(connection).unwrap();
            assert_eq!(found, (1, 2));
        }
    });
    case(&name("a transaction that watches"), || {
        let mut tries = 0;
        let (found,): (i64,) = redis::transaction(connection, &["w"], |connection, pipeline| {
            tries += 1;
            let before: i64 = connection.get::<_, Option<i64>>("w")?.unwrap_or(0);
            if tries == 1 {
                let _: () = client.get_connection()?.set("w", 10)?;
            }
            pipeline.set("w", before + 1).ignore().get("w").query(connection)
        })
        .unwrap();
        assert_eq!((found, tries), (11, 2));
    });
    case(&name("a channel"), || {
        let mut listener = client.get_connection().unwrap();
        let mut listener = listener.as_pubsub();
        listener.subscribe("news").unwrap();
        listener.psubscribe("n*").unwrap();
        assert_eq!(connection.publish::<_, _, i64>("news", "hello").unwrap(), 2);
        for _ in 0..2 {
            let message = listener.get_message().unwrap();
            assert_eq!((message.get_channel_name(), message.get_payload::<String>().unwrap().as_str()), ("news", "hello"));
        }
    });
}

async fn shared(client: &redis::Client) {
    use redis::AsyncCommands;
    let connection = client.get_multiplexed_async_connection().await.unwrap();
    let mut tasks = Vec::new();
    for number in 0..200i64 {
        let mut connection = connection.clone();
        tasks.push(async move {
            let _: () = connection.set(format!("m:{number}"), number).await.unwrap();
            assert_eq!(connection.get::<_, i64>(format!("m:{number}")).await.unwrap(), number);
        });
    }
    futures(tasks).await;
}

/// Waits for all of them at once.
async fn futures(tasks: Vec<impl Future<Output = ()>>) {
    let mut tasks: Vec<_> = tasks.into_iter().map(Box::pin).collect();
    std::future::poll_fn(|context| {
        tasks.retain_mut(|task| task.as_mut().poll(context).is_pending());
        if tasks.is_empty() { std::task::Poll::Ready(()) } else { std::task::Poll::Pending }
    })
    .await;
}

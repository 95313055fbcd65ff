//! `--io streams` and the public `Streams`, which run the event loop on epoll.
//!
//! Lives here: their names, a ring of such nodes, and a core that shares its executor. Not here: the event loop on epoll, which the
//! tests of each feature run.

use futures_lite::{AsyncReadExt, AsyncWriteExt};
use pbcache::runtime::listener::Listener;
use pbcache::runtime::streams::Streams;
use support::ring::Ring;
use support::{bare, uring};

#[test]
fn nodes_with_io_streams_keep_that_name_and_form_a_ring() {
    let ring = Ring::start(2, &["--cores", "2", "--io", "streams"]);
    let mut client = ring.connect(0);
    assert_eq!(client.settled(30), "yes");
    assert_eq!([client.stat("settings", "pbcache_io"), client.stat("", "libevent")], ["streams", "none-epoll"]);
}

#[test]
fn a_core_answers_another_task_of_its_executor() {
    if uring::skip_if_refused() {
        return;
    }
    let listener = Listener::tcp(([127, 0, 0, 1], 0).into(), 16, false).unwrap();
    let address = socket2::SockRef::from(&listener.fd).local_addr().unwrap().as_socket().unwrap();
    glommio::LocalExecutor::default().run(async {
        let streams = Streams::new(bare::cores(1, 64 << 20).remove(0), 0).unwrap();
        let serving = glommio::spawn_local(streams.run(vec![listener]));
        let mut client = glommio::net::TcpStream::connect(address).await.unwrap();
        for (request, expected) in [("set k 0 0 1\r\nv\r\n", "STORED\r\n"), ("get k\r\n", "VALUE k 0 1\r\nv\r\nEND\r\n")] {
            client.write_all(request.as_bytes()).await.unwrap();
            let mut reply = vec![0; expected.len()];
            client.read_exact(&mut reply).await.unwrap();
            assert_eq!(reply, expected.as_bytes());
        }
        serving.cancel().await;
    });
}

use super::*;
use crate::identity::roster::{HandshakeAdvertisement, OwnNodeProperties};
use crate::storage::identity::StoreId;
use crate::transport::PeerRoster;
use crate::wire::codec::PROTOCOL;
use tokio::net::TcpListener;

fn hello(from: u64, to: u64) -> HandshakeHeader {
    HandshakeHeader { protocol: PROTOCOL, cluster: "c".into(), nodes: 2, from, to, store: StoreId(from.into()) }
}

/// Accepts a connection as node 1, answers its handshake, and closes it.
async fn accept_and_close(listener: &TcpListener) {
    let (mut stream, _) = timeout(Duration::from_secs(20), listener.accept()).await.expect("it comes here").unwrap();
    read_frame(&mut stream, Seal::NONE, HANDSHAKE_BYTES_MAX).await.unwrap();
    write_frame(&mut stream, &acceptance(hello(1, 0))).await.unwrap();
}

/// The answer with which a node that knows no other disk accepts a connection.
pub(crate) fn acceptance(me: HandshakeHeader) -> Vec<u8> {
    let peer_disk_ids = PeerDiskIds::load_from_directory(None, me.nodes, false, false).unwrap();
    let to = me.to;
    let handshake = AddressBook { me, addresses: BTreeMap::new() }.encoded_handshake(to, &peer_disk_ids);
    [postcard::to_vec(&Ok::<(), Rejection>(())).unwrap(), handshake].concat()
}

#[tokio::test]
async fn a_peer_is_dialed_first_at_the_address_that_worked_last() {
    let old = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let new = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let [in_file, advertised] = [&old, &new].map(|listener| listener.local_addr().unwrap());
    let book = Arc::new(AddressBook { me: hello(0, 0), addresses: BTreeMap::from([(1, in_file.to_string())]) });
    let mut peer_disk_ids = PeerDiskIds::load_from_directory(None, 2, false, false).unwrap();
    peer_disk_ids.roster = PeerRoster::new(OwnNodeProperties { joins: true, ..OwnNodeProperties::default() });
    peer_disk_ids.roster.record_advertised_address(
        1,
        &HandshakeAdvertisement { address: advertised.to_string(), ..HandshakeAdvertisement::default() },
        &book,
    );
    drop(old);
    let _queues = start_peer_queues(&book, &Arc::new(peer_disk_ids), Gauge::default());
    accept_and_close(&new).await;
    let old = TcpListener::bind(in_file).await.unwrap();
    for _ in 0..3 {
        accept_and_close(&new).await;
    }
    assert!(timeout(Duration::from_millis(1), old.accept()).await.is_err(), "nobody is asked there");
}

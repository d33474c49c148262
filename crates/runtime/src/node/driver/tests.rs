use super::*;
use crate::node::Peers;
use crate::{Msg, Stored};
use paxos_model::replica::durable::Durable;
use paxos_model::replica::message::Entry;

struct NoPeers;

impl Peers for NoPeers {
    fn send(&self, _: Id, _: Msg) {}
}

/// Small saves still fit into a full store. If commits had priority over the probe for free
/// space, a steady stream of small commits would keep the node from noticing that there is
/// room. So a probe that is due must go first.
#[test]
fn a_full_store_is_probed_in_time_even_if_there_is_something_to_commit() {
    let begin = Instant::now();
    let id = Id::from(0);
    let (configuration, options) = (Configuration::of_voters(1), Options::default());
    let settings = Settings { id, configuration, options, inputs_max: 1 };
    let router = Arc::new(OutputRouter::new(id, Arc::new(NoPeers), None));
    let mut driver = ReplicaDriver::new(&settings, None, Usage { used: 0, limit: 100 }, router, 1, begin);
    driver.disk = Disk::Busy;
    let mut failed = Durable::default();
    failed.log.insert(0, Entry::Noop);
    let report = Report::Full { why: "full".into(), failed: failed.into(), stored: Some(Stored::default()) };
    driver.take_report(report, begin).expect("it goes on");
    assert!(driver.batch.save.is_some(), "the replica saves its new incarnation, which needs little room");
    let due = driver.space.next_probe().expect("it is full");
    assert!(matches!(driver.next_order(due), Some(Order::Probe)));
    driver.take_report(Report::Room(false, Usage { used: 100, limit: 100 }), due).expect("it goes on");
    assert!(matches!(driver.next_order(due), Some(Order::Commit(_))), "after the probe comes the commit");
}

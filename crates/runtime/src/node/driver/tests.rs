use super::*;
use crate::node::ClientAnswer;
use crate::node::fake::NoPeers;
use crate::storage::memory::MemoryStore;
use paxos_consensus::kv::{Command, Put};
use paxos_consensus::replica::message::{Act, Outcome, Request};
use paxos_consensus::replica::registration::{Registration, TEXT_MAX};
use paxos_consensus::replica::settings::Change;

#[test]
fn a_value_is_written_or_refused_at_once_when_the_memory_runs_out() {
    let now = Instant::now();
    let id = Id::from(0);
    let configuration = Configuration::of_voters(1);
    let options = Options::default();
    let settings = Settings { id, configuration, options, inputs_max: 8 };
    let router = Arc::new(OutputRouter::<Kv>::new(id, Arc::new(NoPeers), None));
    let mut store = MemoryStore::of_machine("c", 0);
    let mut driver = ReplicaDriver::new(&settings, None, Usage { used: 0, limit: 1 << 30 }, router.clone(), 1, now);
    driver.run_out(&Timer::Election, now);
    let [mut admitted, mut late] = [MemoryPressure::Low, MemoryPressure::Exhausted].map(|pressure| {
        driver.set_memory_pressure(pressure);
        let puts = vec![Put { key: "k".into(), val: "v".into(), ver: None }];
        let request = Request::Write { session: None, act: Act::Apply(Command::Write { puts, atomic: false }) };
        let (number, answer) = router.clients().begin(&request, 1000, now).unwrap();
        driver.take_request((number, request), now);
        answer
    });
    // The clock stands still, so no deadline ends a request.
    for _ in 0..20 {
        while driver.take_own(now) {}
        driver.run_timers(now);
        if let Some(order) = driver.next_disk_job(now) {
            driver.handle_disk_completion(order.run(&mut store, &router, &|| now), now).unwrap();
        }
    }
    assert!(matches!(admitted.try_recv(), Ok(ClientAnswer::Outcome(Outcome::Done(_)))));
    assert!(matches!(late.try_recv(), Ok(ClientAnswer::Full)));
}

#[test]
fn a_write_that_peers_would_refuse_does_not_reach_the_replica() {
    let now = Instant::now();
    let id = Id::from(0);
    let settings =
        Settings { id, configuration: Configuration::of_voters(1), options: Options::default(), inputs_max: 8 };
    let router = Arc::new(OutputRouter::<Kv>::new(id, Arc::new(NoPeers), None));
    let mut driver = ReplicaDriver::new(&settings, None, Usage { used: 0, limit: 1 << 30 }, router.clone(), 1, now);
    let mut is_refused = |act| {
        let request = Request::Write { session: None, act };
        let (number, mut answer) = router.clients().begin(&request, 1000, now).unwrap();
        driver.take_request((number, request), now);
        matches!(answer.try_recv(), Ok(ClientAnswer::Outcome(Outcome::Refused(_))))
    };
    let register = |length| {
        let registration = Registration { rpc: "a".repeat(length).into(), ..Registration::default() };
        Act::Register { based_on: 0, node: id, registration: registration.into() }
    };
    let put = |key: &str| {
        Act::Apply(Command::Write { puts: vec![Put { key: key.into(), val: "v".into(), ver: None }], atomic: false })
    };

    assert!(!is_refused(register(TEXT_MAX)));
    assert!(is_refused(register(TEXT_MAX + 1)));
    assert!(!is_refused(put("k")));
    assert!(is_refused(put(&"k".repeat(crate::KEY_MAX + 1))));
    assert!(is_refused(Act::ChangeSettings(vec![Change::Window(1); 17])));
}

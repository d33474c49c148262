// From `docs/reference/locks.md`.

use paxos_client::{Error, Operation, Options, Store, Txn};
use std::time::Duration;

fn main() -> Result<(), Error> {
    let store = Store::new(["http://10.0.0.1:4000"], Options::default())?;
    let lock = store.lock("locks/counter", Duration::from_secs(10))?;
    let count: u64 = store.get("counter")?.val.parse().unwrap_or(0);
    let put = Operation::put("counter", (count + 1).to_string());
    let done = store.txn(&Txn::new().when(lock.guard()).then(put))?.succeeded;
    lock.release()?;
    Ok(())
}

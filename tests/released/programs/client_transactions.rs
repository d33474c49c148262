// From the documentation of `paxos-client`.

use paxos_client::{Compare, Operation, Options, Relation, Store, Txn};
use std::time::Duration;

fn main() -> Result<(), paxos_client::Error> {
let store = Store::new(["http://10.0.0.1:4000"], Options::default())?;
let is_absent = Compare::version("user/8", Relation::Equal, 0);
let create = Txn::new().when(is_absent).then(Operation::put("user/8", "Bob"));
let created = store.txn(&create)?.succeeded;

let lock = store.lock("locks/report", Duration::from_secs(10))?;
store.txn(&Txn::new().when(lock.guard()).then(Operation::put("report", "done")))?;
lock.release()?;

let users = store.list("user/")?;
for change in store.watch_prefix("user/", users.revision + 1)? {
    println!("{:?}", change?.events); // every change after the listing
}
Ok(())
}

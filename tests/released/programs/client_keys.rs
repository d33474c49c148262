// From the documentation of `paxos-client`.

use paxos_client::{Options, Store};

fn main() -> Result<(), paxos_client::Error> {
let store = Store::new(["http://10.0.0.1:4000", "http://10.0.0.2:4000"], Options::default())?;
store.put("user/7", "Ada")?;
assert_eq!(store.get("user/7")?.val, "Ada");

// A write in a session is applied at most once, even if it is retried.
let mut session = store.session();
let visits = session.update("visits", |number| (number.parse().unwrap_or(0) + 1).to_string())?;

for entry in store.watch("visits") {
    println!("{}", entry?.val); // the current value, then each new one
}
Ok(())
}

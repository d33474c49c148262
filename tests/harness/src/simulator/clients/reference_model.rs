//! Calls etcd's API with all its options, one call after the other and each at any member. Nobody
//! else uses its keys and leases, so a map predicts every answer.

use super::Client;
use crate::simulator::{journal, rules};
use crate::workload::grpc::{DELETE_RANGE, LEASE_GRANT, PUT, RANGE, TXN, code, prefix_end};
use crate::workload::keys::FILLER_PREFIX;
use crate::workload::protobuf::{Message, message};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::time::Duration;

const KEYS: u64 = 6;
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// No lease expires within a run.
const TTL_SECONDS: i64 = 3600;
/// The IDs of this client's leases begin here, above those of all other clients.
const FIRST_LEASE: i64 = 1 << 60;

/// etcd's `KeyValue`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Record {
    key: String,
    create_revision: i64,
    mod_revision: i64,
    version: i64,
    value: String,
    lease: i64,
}

fn records(response: &Message, tag: u64) -> Vec<Record> {
    let record = |it: &Message| Record {
        key: it.text(1),
        create_revision: it.number(2),
        mod_revision: it.number(3),
        version: it.number(4),
        value: it.text(5),
        lease: it.number(6),
    };
    response.all(tag).iter().map(record).collect()
}

/// Why a series of calls ends.
enum End {
    /// A write has an unknown outcome, so the model no longer knows the keys.
    OutcomeUnknown,
    /// Only this call is over. It has changed nothing.
    Refused,
    Violation(String),
}

fn expect<T: Debug + PartialEq>(what: &str, found: T, expected: T) -> Result<(), End> {
    if found == expected { Ok(()) } else { Err(End::Violation(format!("{what} is {found:?}, not {expected:?}"))) }
}

struct Model<'a> {
    client: &'a mut Client,
    prefix: String,
    keys: BTreeMap<String, Record>,
    /// The keys after earlier writes, by revision.
    history: BTreeMap<i64, BTreeMap<String, Record>>,
    /// The two IDs that this series uses for leases.
    lease_ids: [i64; 2],
    leases: BTreeSet<i64>,
    /// The highest revision of any answer.
    revision: i64,
}

/// Whether this client has written `key`. Then its lease outlasts the run.
pub(in crate::simulator) fn is_own_key(key: &str) -> bool {
    key.starts_with(&format!("{FILLER_PREFIX}model-"))
}

pub(in crate::simulator) async fn run(mut client: Client) {
    for series in 0.. {
        let mut model = Model {
            client: &mut client,
            prefix: format!("{FILLER_PREFIX}model-{series}/"),
            keys: BTreeMap::new(),
            history: BTreeMap::new(),
            lease_ids: [FIRST_LEASE + 2 * series, FIRST_LEASE + 2 * series + 1],
            leases: BTreeSet::new(),
            revision: 0,
        };
        loop {
            model.client.pause(0..120).await;
            match model.step().await {
                _ if model.client.load.has_ended() => return,
                Ok(()) => journal::count("answers compared with the reference model"),
                Err(End::Refused) => {}
                Err(End::OutcomeUnknown) => break,
                Err(End::Violation(why)) => return journal::violate(rules::REFERENCE_MODEL, why),
            }
        }
    }
}

impl Model<'_> {
    async fn step(&mut self) -> Result<(), End> {
        match self.client.random.below(20) {
            0..7 => self.put().await,
            7..9 => self.delete().await,
            9..15 => self.range().await,
            15..17 => self.grant_or_revoke().await,
            17 => self.renew().await,
            _ => self.describe_lease().await,
        }
    }

    fn percent(&mut self, chance: u64) -> bool {
        self.client.random.percent(chance)
    }

    fn any_key(&mut self) -> String {
        format!("{}{}", self.prefix, self.client.random.below(KEYS))
    }

    fn any_lease(&mut self) -> i64 {
        *self.client.random.pick(&self.lease_ids)
    }

    /// Returns a request for one key or a range, and a test for its keys.
    fn any_range(&mut self) -> (Message, impl Fn(&str) -> bool + use<>) {
        let (first, end) = match self.client.random.below(3) {
            0 => (self.any_key(), None),
            1 => (self.any_key(), Some(self.any_key())),
            _ => (self.prefix.clone(), String::from_utf8(prefix_end(&self.prefix)).ok()),
        };
        let request = message().with(1, &first).with(2, end.as_deref().unwrap_or(""));
        (request, move |key: &str| end.as_ref().map_or(key == first, |end| *first <= *key && key < end.as_str()))
    }

    /// Makes a call at any member. If the model predicts errors, it must fail with one of `errors`.
    async fn call(&mut self, path: &str, request: Message, errors: &[&str]) -> Result<Message, End> {
        let member = self.client.any_member();
        let result = self.client.call(member, path, request.clone(), CALL_TIMEOUT).await;
        let wrong = |what: &dyn Debug| {
            End::Violation(format!("{path} {request:?} at m{} gets {what:?}, and the model {errors:?}", member.index))
        };
        match result {
            Ok(response) if !errors.is_empty() || response.revision() < self.revision => Err(wrong(&response)),
            Ok(response) => {
                self.revision = response.revision();
                Ok(response)
            }
            Err(failure) if failure.has_code(code::INTERNAL) => Err(wrong(&failure)),
            Err(failure) if failure.is_outcome_unknown() && path != RANGE => Err(End::OutcomeUnknown),
            Err(failure) if failure.is_temporary() || errors.iter().any(|error| failure.says(error)) => {
                Err(End::Refused)
            }
            // Other clients compact the history.
            Err(failure) if path == RANGE && failure.says("compacted") => Err(End::Refused),
            Err(failure) => Err(wrong(&failure)),
        }
    }

    /// Makes a call by itself, or as the operation of a transaction that has the tag `tag`.
    async fn call_or_nest(&mut self, path: &str, tag: u64, request: Message, errors: &[&str]) -> Result<Message, End> {
        if self.percent(70) {
            return self.call(path, request, errors).await;
        }
        let answer = self.call(TXN, message().with(2, message().with(tag, request)), errors).await?;
        Ok(answer.at(3).at(tag))
    }

    async fn put(&mut self) -> Result<(), End> {
        let key = self.any_key();
        let previous = self.keys.get(&key).cloned();
        let keeps_value = self.percent(15);
        let keeps_lease = self.percent(15);
        let wants_previous = self.percent(50);
        let value = if keeps_value { String::new() } else { self.client.random.next_u64().to_string() };
        let lease = if !keeps_lease && self.percent(40) { self.any_lease() } else { 0 };
        let mut errors = Vec::new();
        errors.extend((previous.is_none() && (keeps_value || keeps_lease)).then_some("key not found"));
        errors.extend((lease != 0 && !self.leases.contains(&lease)).then_some("lease not found"));
        let request =
            message().with(1, &key).with(2, &value).with_number(3, lease).with_number(4, wants_previous.into());
        let request = request.with_number(5, keeps_value.into()).with_number(6, keeps_lease.into());
        let response = self.call_or_nest(PUT, 2, request, &errors).await?;
        let shown = Vec::from_iter(previous.clone().filter(|_| wants_previous));
        expect("the previous record of a put", records(&response, 2), shown)?;

        let old = previous.unwrap_or(Record { create_revision: self.revision, ..Record::default() });
        let record = Record {
            key: key.clone(),
            create_revision: old.create_revision,
            mod_revision: self.revision,
            version: old.version + 1,
            value: if keeps_value { old.value } else { value },
            lease: if keeps_lease { old.lease } else { lease },
        };
        self.keys.insert(key, record);
        self.history.insert(self.revision, self.keys.clone());
        Ok(())
    }

    async fn delete(&mut self) -> Result<(), End> {
        let (range, contains) = self.any_range();
        let wants_previous = self.percent(50);
        let response = self.call_or_nest(DELETE_RANGE, 3, range.with_number(3, wants_previous.into()), &[]).await?;
        let deleted = Vec::from_iter(self.keys.extract_if(.., |key, _| contains(key)).map(|(_, record)| record));
        expect("the number of deleted keys", response.number(2), deleted.len() as i64)?;
        expect(
            "the previous records of a delete",
            records(&response, 3),
            if wants_previous { deleted } else { Vec::new() },
        )
    }

    async fn range(&mut self) -> Result<(), End> {
        let (range, contains) = self.any_range();
        let revisions = Vec::from_iter(self.history.keys().rev().take(10).copied());
        let random = &mut self.client.random;
        let mut recent =
            |chance| if !revisions.is_empty() && random.percent(chance) { *random.pick(&revisions) } else { 0 };
        let revision = recent(25);
        let [min_mod, max_mod, min_create, max_create] = [15; 4].map(recent);
        let limit = *random.pick(&[0, 0, 1, 2]);
        // etcd cuts an unordered result before it sorts it, so only keys are sorted without an
        // order.
        let order = random.below(3) as i64;
        let target = if order == 0 { 0 } else { random.below(5) as i64 };
        let keys_only = random.percent(20);
        let count_only = random.percent(10);
        let options =
            [(3, limit), (4, revision), (5, order), (6, target), (8, keys_only.into()), (9, count_only.into())];
        let bounds = [(10, min_mod), (11, max_mod), (12, min_create), (13, max_create)];
        let request =
            options.into_iter().chain(bounds).fold(range, |request, (tag, value)| request.with_number(tag, value));
        let what = format!("Range {request:?}");
        let response = self.call(RANGE, request, &[]).await?;

        let keys = self.history.get(&revision).unwrap_or(&self.keys);
        let mut expected = Vec::from_iter(keys.values().filter(|record| contains(&record.key)).cloned());
        expect(&format!("the count of {what}"), response.number(4), expected.len() as i64)?;
        let is_within = |revision, min, max| revision >= min && (max == 0 || revision <= max);
        expected.retain(|it| {
            is_within(it.mod_revision, min_mod, max_mod) && is_within(it.create_revision, min_create, max_create)
        });
        let sort_key = |it: &Record| match target {
            0 => (0, it.key.clone()),
            1 => (it.version, String::new()),
            2 => (it.create_revision, String::new()),
            3 => (it.mod_revision, String::new()),
            _ => (0, it.value.clone()),
        };
        expected.sort_by(|a, b| if order == 2 { sort_key(b).cmp(&sort_key(a)) } else { sort_key(a).cmp(&sort_key(b)) });
        let shown = if count_only {
            0
        } else if limit == 0 {
            expected.len()
        } else {
            expected.len().min(limit as usize)
        };
        expect(&format!("`more` of {what}"), response.number(3) == 1, !count_only && shown < expected.len())?;
        expected.truncate(shown);
        expected.iter_mut().filter(|_| keys_only).for_each(|record| record.value.clear());
        expect(&what, records(&response, 2), expected)
    }

    async fn grant_or_revoke(&mut self) -> Result<(), End> {
        let lease = self.any_lease();
        let exists = self.leases.contains(&lease);
        if self.percent(65) {
            let errors = Vec::from_iter(exists.then_some("already exists"));
            let granted =
                self.call(LEASE_GRANT, message().with_number(1, TTL_SECONDS).with_number(2, lease), &errors).await?;
            self.leases.insert(lease);
            return expect("the granted ID and TTL", [granted.number(2), granted.number(3)], [lease, TTL_SECONDS]);
        }
        let errors = Vec::from_iter((!exists).then_some("lease not found"));
        self.call("/etcdserverpb.Lease/LeaseRevoke", message().with_number(1, lease), &errors).await?;
        self.leases.remove(&lease);
        self.keys.retain(|_, record| record.lease != lease);
        Ok(())
    }

    /// Renews both leases at once on one stream. The answers must come in the same order.
    async fn renew(&mut self) -> Result<(), End> {
        let member = self.client.any_member();
        self.lease_ids.reverse();
        let [first, second] = self.lease_ids.map(|lease| message().with_number(1, lease));
        let mut stream =
            self.client.open(member, "/etcdserverpb.Lease/LeaseKeepAlive", first).await.or(Err(End::Refused))?;
        stream.send(second);
        for lease in self.lease_ids {
            let Ok(Ok(renewed)) = tokio::time::timeout(CALL_TIMEOUT, stream.next()).await else {
                self.client.disconnect();
                return Err(End::Refused);
            };
            let ttl = if self.leases.contains(&lease) { TTL_SECONDS } else { 0 };
            expect("the renewed ID and TTL", [renewed.number(2), renewed.number(3)], [lease, ttl])?;
        }
        Ok(())
    }

    async fn describe_lease(&mut self) -> Result<(), End> {
        let lease = self.any_lease();
        let request = message().with_number(1, lease).with_number(2, 1);
        let response = self.call("/etcdserverpb.Lease/LeaseTimeToLive", request, &[]).await?;
        let exists = self.leases.contains(&lease);
        expect("whether the lease has time to live", (1..=TTL_SECONDS).contains(&response.number(3)), exists)?;
        let shown = BTreeSet::from_iter(response.all(5).into_iter().map(|key| key.0));
        let attached = self.keys.values().filter(|record| record.lease == lease);
        expect("the keys of the lease", shown, attached.map(|record| record.key.clone().into_bytes()).collect())
    }
}

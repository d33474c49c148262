//! Tests gRPC watch streams: the options of each watch, progress notifications and fragments.

use super::grpc::{Client, Message, Stream, TXN, WATCH, message};
use super::one_node;
use paxos_harness::Cluster;

fn create(stream: &mut Stream, request: Message) -> Message {
    stream.send(message().with(1, request));
    stream.next().unwrap()
}

/// Returns the ID of the watch, and each event's key and value.
fn events(answer: &Message) -> (i64, Vec<(String, String)>) {
    (answer.number(2), answer.all(11).iter().map(|event| (event.at(2).text(1), event.at(2).text(5))).collect())
}

#[test]
fn a_stream_carries_watches_with_their_own_options() {
    let cluster = one_node();
    let client = Client::at(&cluster.http_addresses[0]);
    let mut stream = client.open(WATCH);
    let a = || message().with(1, "a");
    let old = client.put("a", "1");
    client.put("a", "2");
    let created = create(&mut stream, a().with_number(3, old + 1).with_number(6, 1).with_number(7, 1));
    assert_eq!((created.number(2), created.number(3), created.revision()), (1, 1, old + 1));
    let event = stream.next().unwrap().at(11);
    assert_eq!((event.at(2).text(5), event.at(3).text(5)), ("2".into(), "1".into()));
    assert_eq!([(); 2].map(|()| create(&mut stream, a().with(5, [0])).number(2)), [0, 2], "IDs skip those in use");
    for (request, why) in [(a().with_number(7, 1), "duplicate watch ID"), (a().with(2, "a"), "range is empty")] {
        let refused = create(&mut stream, request);
        assert!((refused.number(2), refused.number(4)) == (-1, 1) && refused.text(6).contains(why), "{why}");
    }
    for id in [1, 2] {
        stream.send(message().with(2, message().with_number(1, id)));
        assert_eq!(stream.next().map(|answer| (answer.number(2), answer.number(4))), Ok((id, 1)));
    }
    client.put("a", "a put is filtered");
    let deleted = client.call("/etcdserverpb.KV/DeleteRange", a()).unwrap().revision();
    let answer = stream.next().unwrap();
    assert_eq!((answer.number(2), answer.at(11).number(1), answer.at(11).at(2).number(3)), (0, 1, deleted));

    client.call("/etcdserverpb.KV/Compact", message().with_number(1, deleted)).unwrap();
    assert_eq!(create(&mut stream, a().with_number(3, old).with_number(7, 7)).number(4), 0);
    assert_eq!(stream.next().map(|answer| (answer.number(4), answer.number(5))), Ok((1, deleted)));
    assert!(create(&mut stream, a().with_number(7, 7)).text(6).contains("duplicate"), "until it is canceled");
    stream.send(message().with(2, message().with_number(1, 7)));
    assert_eq!((stream.next().unwrap().number(4), create(&mut stream, a().with_number(7, 7)).number(2)), (1, 7));
}

#[test]
fn progress_comes_after_all_events_up_to_it_and_before_all_later_ones() {
    let cluster = one_node();
    let client = Client::at(&cluster.http_addresses[0]);
    let mut stream = client.open(WATCH);
    let keys = ["a", "b", "c"];
    keys.iter().for_each(|key| drop(create(&mut stream, message().with(1, key))));
    let mut reports = 0;
    for round in 0..20 {
        let last = std::thread::scope(|scope| {
            let writers = keys.map(|key| scope.spawn(|| (0..3).map(|_| client.put(key, "v")).max()));
            (0..3).for_each(|_| stream.send(message().with(3, "")));
            writers.map(|writer| writer.join().unwrap().unwrap()).into_iter().max().unwrap()
        });
        stream.send(message().with(3, ""));
        // Every revision is an event of one watch.
        let mut seen = 1 + 9 * round;
        let mut progress = 0;
        while progress < last {
            let answer = stream.next().unwrap();
            seen += answer.all(11).len() as i64;
            if answer.number(2) == -1 {
                progress = answer.revision();
                reports += 1;
                assert_eq!(progress, seen);
            }
        }
    }
    assert!(reports >= 20);
}

#[test]
fn a_quiet_watch_gets_progress_but_a_watch_of_a_future_revision_does_not() {
    let mut cluster = Cluster::new(1, &[]);
    cluster.start_with(0, &["--watch-progress-ms", "20"]);
    crate::levels::until_ready(&cluster, 0);
    let client = Client::at(&cluster.http_addresses[0]);
    let mut stream = client.open(WATCH);
    create(&mut stream, message().with(1, "quiet").with_number(3, 1000).with_number(4, 1));
    create(&mut stream, message().with(1, "quiet").with_number(4, 1));
    stream.send(message().with(3, ""));
    let revision = client.put("other", "v");
    let mut progress_reports = 0;
    while progress_reports < 3 {
        let answer = stream.next().unwrap();
        assert_eq!(events(&answer), (1, Vec::new()));
        progress_reports += usize::from(answer.revision() == revision);
    }
}

#[test]
fn only_a_watch_that_takes_fragments_gets_a_revision_in_parts() {
    let cluster = one_node();
    let client = Client::at(&cluster.http_addresses[0]);
    for key in ["k1", "k2", "k3"] {
        client.put(key, vec![0; 700_000]);
    }
    let keys = || message().with(1, "k").with(2, "l");
    let mut streams = [0, 1].map(|takes_fragments| {
        let mut stream = client.open(WATCH);
        create(&mut stream, keys().with_number(6, 1).with_number(8, takes_fragments));
        stream
    });
    client.call(TXN, message().with(2, message().with(3, keys()))).unwrap();
    let read = |stream: &mut Stream, count| {
        (0..count).map(|_| stream.next().map(|it| (it.all(11).len(), it.number(7))).unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(read(&mut streams[1], 3), [(1, 1), (1, 1), (1, 0)]);
    assert_eq!(read(&mut streams[0], 1), [(3, 0)]);
}

#[test]
fn watches_of_the_same_keys_each_get_their_own_events_once() {
    let cluster = one_node();
    let client = Client::at(&cluster.http_addresses[0]);
    let mut stream = client.open(WATCH);
    let a = || message().with(1, "a");
    let before = client.put("a", "0");
    // These are too many watches for one shared poll. Watch 140 wants previous values,
    // 150 starts later, and 160 wants no puts.
    for id in 0..170 {
        let request = match id {
            140 => a().with_number(6, 1),
            150 => a().with_number(3, before + 3),
            160 => a().with(5, [0]),
            _ => a(),
        };
        assert_eq!(create(&mut stream, request).number(2), id);
    }
    let sizes = [1, 2000, 70_000, 3];
    for size in sizes {
        client.put("a", "v".repeat(size));
    }
    let mut wanted = vec![sizes.to_vec(); 170];
    wanted[150] = sizes[2..].to_vec();
    wanted[160] = Vec::new();
    while wanted.iter().any(|rest| !rest.is_empty()) {
        let answer = stream.next().unwrap();
        let id = answer.number(2) as usize;
        for event in answer.all(11) {
            assert_eq!((event.at(2).text(5).len(), event.all(3).len()), (wanted[id].remove(0), usize::from(id == 140)));
        }
    }
}

#[test]
fn watches_that_catch_up_over_many_writes_get_only_their_own_events() {
    let cluster = one_node();
    let client = Client::at(&cluster.http_addresses[0]);
    let put_all = |prefix: &str| {
        let put = |number| message().with(2, message().with(1, format!("{prefix}{number:03}")).with(2, "v"));
        client.call(TXN, (0..100).fold(message(), |txn, number| txn.with(2, put(number)))).unwrap().revision()
    };
    // The quiet range has too many keys to look at each, and the busy one fills several segments of
    // the index.
    let start = ["quiet/a", "quiet/b", "quiet/c"].map(put_all)[2] + 1;
    for round in 0..150 {
        put_all("busy/");
        if round % 50 == 25 {
            client.put("quiet/b050", round.to_string());
            client.call("/etcdserverpb.KV/DeleteRange", message().with(1, "busy/007")).unwrap();
        }
    }
    let from_start = |key: &str, end: &str| message().with(1, key).with(2, end).with_number(3, start);
    let quiet = ["25", "75", "125"].map(|value| ("quiet/b050".to_owned(), value.to_owned()));
    let deletions = [(); 3].map(|()| ("busy/007".to_owned(), String::new()));
    for (request, wanted) in
        [(from_start("quiet/", "quiet0"), quiet), (from_start("busy/", "busy0").with(5, [0]), deletions)]
    {
        let mut stream = client.open(WATCH);
        create(&mut stream, request);
        let mut shown = Vec::new();
        while shown.len() < wanted.len() {
            shown.extend(events(&stream.next().unwrap()).1);
        }
        assert_eq!(shown, wanted);
    }
}

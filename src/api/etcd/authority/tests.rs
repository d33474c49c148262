use super::*;
use bytes::Bytes;
use futures_util::FutureExt;
use loona_hpack::Encoder;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::task::Waker;
use tokio::io::{AsyncReadExt, duplex, join};

/// The first bytes that an HTTP/2 client sends: the connection preface, and an empty `SETTINGS`
/// frame.
const CLIENT_PREFACE_AND_SETTINGS: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const ENDPOINT_LIST_AUTHORITY: &[u8] = b"127.0.0.1:2379,127.0.0.2:2379,127.0.0.3:2379";
const DATA: u8 = 0;
const READ_BYTES_MAX: usize = 20_000;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> BytesMut {
    let mut frame = BytesMut::new();
    put_frame(&mut frame, kind, flags, stream, payload);
    frame
}

/// Builds a POST to `http://authority/` with the additional encoded fields `more`, and no body.
fn request(stream: u32, authority: &[u8], more: &[u8]) -> BytesMut {
    let mut fields = vec![0x83, 0x86, 0x84];
    put_literal_field(&mut fields, b":authority", authority);
    fields.extend(more);
    let first = FrameHeader { length: 0, kind: HEADERS_FRAME, flags: END_STREAM_FLAG, stream };
    HeaderBlock { first, priority: vec![], fields: vec![], wire_bytes: 0 }.encode_frames(&fields)
}

fn literal(name: &str, value: &[u8]) -> Vec<u8> {
    let mut field = Vec::new();
    put_literal_field(&mut field, name.as_bytes(), value);
    field
}

/// Encodes a field that takes 4,033 bytes in the HPACK table, followed by `count` references to it.
fn field_with_references(count: usize) -> Vec<u8> {
    [&[0x40], &literal("a", &[b'a'; 4000])[1..], &vec![0xbe; count]].concat()
}

#[derive(Debug, Default, PartialEq)]
struct ServerOutcome {
    requests: Vec<String>,
    error: Option<h2::Reason>,
    replies: Vec<u8>,
}

/// Feeds `input` to an `h2` server on a connection that stays open, and returns what the server saw
/// and sent.
fn serve(input: &[u8], is_transcoded: bool) -> ServerOutcome {
    let mut served = ServerOutcome::default();
    let (silence, _client) = duplex(1);
    let mut socket = AuthorityRewriter::new(join(AsyncReadExt::chain(input, silence), &mut served.replies));
    socket.transcoder.take_if(|_| !is_transcoded);
    let handshake =
        h2::server::Builder::new().max_header_list_size(HEAD_BYTES_MAX as u32).handshake::<_, Bytes>(socket);
    let mut connection = handshake.now_or_never().unwrap().unwrap();
    let mut streams = Vec::new();
    while let (None, Some(Some(accepted))) = (served.error, connection.accept().now_or_never()) {
        match accepted {
            Ok(stream) => streams.push(stream),
            Err(error) => served.error = Some(error.reason().unwrap()),
        }
    }
    for (request, _) in streams {
        let (head, mut body) = request.into_parts();
        let data: Vec<_> = std::iter::from_fn(|| body.data().now_or_never()??.ok()).collect();
        let trailers = body.trailers().now_or_never();
        served.requests.push(format!("{} {:?} {data:?} {trailers:?}", head.uri, head.headers));
    }
    drop(connection);
    served
}

/// A reader that returns at most `piece_max` bytes per read, and often `Pending`.
struct FragmentingReader<'a> {
    bytes: &'a [u8],
    piece_max: usize,
    random: StdRng,
}

impl AsyncRead for FragmentingReader<'_> {
    fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let FragmentingReader { bytes, piece_max, random } = self.get_mut();
        let count @ 1.. = random.random_range(0..=*piece_max) else { return Poll::Pending };
        buffer.put_slice(bytes.split_off(..count.min(bytes.len()).min(buffer.remaining())).unwrap());
        Poll::Ready(Ok(()))
    }
}

/// Reads `bytes` through the socket in pieces of random size, and checks the size of its buffers
/// after each read.
fn read_in_random_pieces(bytes: &[u8], piece_max: usize, seed: u64) -> Vec<u8> {
    let mut socket =
        AuthorityRewriter::new(FragmentingReader { bytes, piece_max, random: StdRng::seed_from_u64(seed) });
    let mut output = Vec::new();
    let mut space = vec![0; READ_BYTES_MAX + 1];
    loop {
        let mut buffer = ReadBuf::new(&mut space[..=socket.stream.random.random_range(1..=piece_max)]);
        buffer.put_slice(b"!");
        let poll = Pin::new(&mut socket).poll_read(&mut Context::from_waker(Waker::noop()), &mut buffer);
        let held = socket.output.len() + socket.transcoder.as_ref().map_or(0, |it| it.input.len());
        assert!(
            held <= HEADER_BLOCK_FRAMES_MAX * (FRAME_HEADER_BYTES + FRAME_PAYLOAD_BYTES_MAX) + READ_BYTES_MAX,
            "seed {seed}"
        );
        match (poll.map(Result::unwrap), buffer.filled().strip_prefix(b"!").unwrap()) {
            (Poll::Pending, read) => assert!(read.is_empty()),
            (Poll::Ready(()), []) => return output,
            (Poll::Ready(()), read) => output.extend(read),
        }
    }
}

#[test]
fn only_a_refused_authority_is_replaced() {
    let host = literal("host", b"a:1,b:2");
    let calls = |name| {
        [CLIENT_PREFACE_AND_SETTINGS, &request(1, name, &[]), &request(3, b"kv:1", &[]), &request(5, name, &host)]
            .concat()
    };
    let expected = serve(&calls(REPLACEMENT_AUTHORITY), false);
    assert_eq!(expected.requests.len(), 3);
    for authority in [
        ENDPOINT_LIST_AUTHORITY,
        b"127.0.0.1:1%2C127.0.0.2:2",
        b"[::1]:1,[::1]:2",
        b"localhost:2379/",
        b"http://localhost",
        b"#initially=[a:1;b:2]",
        b"/run/etcd.sock",
        b"run%2Fetcd.sock",
        b"",
        b"\xff\0\n",
    ] {
        assert!(serve(&calls(authority), false).requests.len() <= 1, "{}", authority.escape_ascii());
        assert_eq!(serve(&calls(authority), true), expected);
    }
    for byte in 0..=255 {
        assert_eq!(
            serve(&[CLIENT_PREFACE_AND_SETTINGS, &request(1, &[b'a', byte], &[])].concat(), true).requests.len(),
            1
        );
    }
}

#[test]
fn an_ordinary_connection_passes_through_and_keeps_no_memory() {
    let input = [
        CLIENT_PREFACE_AND_SETTINGS,
        &request(1, b"kv:1", &field_with_references(1)),
        &request(3, ENDPOINT_LIST_AUTHORITY, &[]),
    ]
    .concat();
    let mut socket = AuthorityRewriter::new(&input[..]);
    let mut output = Vec::new();
    socket.read_to_end(&mut output).now_or_never().unwrap().unwrap();
    assert_eq!(output, input);
    assert!(socket.transcoder.is_none() && !socket.output.try_reclaim(1));
}

#[test]
fn settings_and_incomplete_data_frames_are_not_held_back() {
    assert_eq!(serve(CLIENT_PREFACE_AND_SETTINGS, true), serve(CLIENT_PREFACE_AND_SETTINGS, false));
    let data = &frame(DATA, 0, 1, &[7; 1000])[..100];
    assert!(
        read_in_random_pieces(
            &[CLIENT_PREFACE_AND_SETTINGS, &request(1, ENDPOINT_LIST_AUTHORITY, &[]), data].concat(),
            1,
            0
        )
        .ends_with(data)
    );
}

#[test]
fn large_and_malformed_blocks_are_treated_as_without_the_transcoder() {
    let with = |fields: &[u8]| request(3, b"kv", fields).to_vec();
    // The four pseudo-headers and this field's name add 201 bytes to the size of the header list.
    let sized = |bytes: usize| with(&literal("a", &vec![b'a'; bytes - 201]));
    let begun = |rest: &[u8]| [&frame(HEADERS_FRAME, 0, 3, &[0x83, 0x86, 0x84]), rest].concat();
    let end = frame(CONTINUATION_FRAME, END_HEADERS_FLAG, 3, &[]);
    let framed = |count: usize| begun(&[&frame(CONTINUATION_FRAME, 0, 3, &[]).repeat(count - 2), &end[..]].concat());
    // The last element of each case is the number of requests that the server accepts, or `None` if
    // it closes the connection.
    for (case, block, requests) in [
        ("largest head", sized(HEAD_BYTES_MAX - 1), Some(3)),
        ("oversized head", sized(HEAD_BYTES_MAX), Some(2)),
        ("huge head", sized(2 * HEAD_BYTES_MAX), None),
        ("expands to many frames", with(&field_with_references(30)), Some(3)),
        ("expands to an oversized head", with(&field_with_references(128)), Some(2)),
        ("expands to an abusive head", with(&field_with_references(129)), None),
        ("most frames", framed(HEADER_BLOCK_FRAMES_MAX), Some(3)),
        ("too many frames", framed(HEADER_BLOCK_FRAMES_MAX + 1), None),
        ("interrupted", begun(&frame(DATA, END_HEADERS_FLAG, 3, &[])), None),
        ("another stream", begun(&frame(CONTINUATION_FRAME, END_HEADERS_FLAG, 5, &[])), None),
        (
            "oversized frame",
            frame(HEADERS_FRAME, END_HEADERS_FLAG, 3, &[0x20; FRAME_PAYLOAD_BYTES_MAX + 1]).into(),
            None,
        ),
        ("too much padding", frame(HEADERS_FRAME, END_HEADERS_FLAG | PADDED_FLAG, 3, &[2, 0]).into(), None),
        (
            "depends on itself",
            frame(HEADERS_FRAME, END_HEADERS_FLAG | PRIORITY_FLAG, 3, &[0, 0, 0, 3, 0]).into(),
            Some(2),
        ),
        ("oversized table", frame(HEADERS_FRAME, END_HEADERS_FLAG, 3, &[0x3f, 0xe2, 0x1f]).into(), None),
        ("late table size", with(&[0x20]), None),
        ("unknown index", with(&[0xbe]), None),
    ] {
        let calls =
            |name| [CLIENT_PREFACE_AND_SETTINGS, &request(1, name, &[]), &block, &request(5, name, &[])].concat();
        let served = serve(&read_in_random_pieces(&calls(ENDPOINT_LIST_AUTHORITY), READ_BYTES_MAX, 0), false);
        assert!(served == serve(&calls(REPLACEMENT_AUTHORITY), false), "{case}");
        assert_eq!(served.error.is_none().then_some(served.requests.len()), requests, "{case}");
    }
}

/// The empty string, and `302`, `no-cache` and `www.example.com` from RFC 7541, appendix C.
const HUFFMAN_STRINGS: [&[u8]; 4] =
    [b"", b"\x64\x02", b"\xa8\xeb\x10\x64\x9c\xbf", b"\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff"];

#[test]
fn the_huffman_code_of_one_block_is_limited() {
    // A literal field with the name `a`, and `302` as its value.
    let field = [0x10, 1, b'a', 0x82, 0x64, 0x02];
    let mut bytes_left = 3;
    assert_eq!(take_hpack_field(&mut &field[..], &mut Vec::new(), &mut bytes_left), Some(()));
    assert_eq!(take_hpack_field(&mut &field[..], &mut Vec::new(), &mut bytes_left), None);
}

/// Generates the HTTP/2 frames of random valid calls, with bodies and trailers. Apart from the
/// `:authority` header, their content depends only on `seed`.
fn random_calls(authority: &[u8], seed: u64) -> Vec<u8> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut framing = StdRng::seed_from_u64(!seed);
    let mut encoder = Encoder::new();
    let mut calls = CLIENT_PREFACE_AND_SETTINGS.to_vec();
    for (stream, flags) in [(1, 0), (3, 0), (1, END_STREAM_FLAG), (5, 0), (5, END_STREAM_FLAG)] {
        let mut fields = Vec::new();
        if random.random_ratio(1, 4) {
            let size = HPACK_TABLE_BYTES >> random.random_range(0..14);
            encoder.set_max_table_size(size);
            encode_integer_into(size, 5, 0x20, &mut fields).unwrap();
        }
        if flags == 0 {
            fields.extend([0x83, 0x86, 0x84]);
            fields.extend(encoder.encode([(&b":authority"[..], authority)]));
        }
        for _ in 0..random.random_range(0..4) {
            let name = random.random_range(b'a'..b'h');
            fields.extend(encoder.encode([(&[name][..], &vec![name; name.into()][..])]));
            let coded = HUFFMAN_STRINGS[random.random_range(0..HUFFMAN_STRINGS.len())];
            fields.extend([0x10, 1, name, 0x80 | coded.len() as u8].iter().chain(coded));
        }
        calls.extend(random_frames(&fields, flags, stream, &mut framing));
        if flags == 0 {
            calls.extend(frame(DATA, 0, stream, &vec![HEADERS_FRAME; random.random_range(1..100)]));
        }
    }
    calls
}

fn random_frames(mut fields: &[u8], flags: u8, stream: u32, random: &mut StdRng) -> BytesMut {
    let mut frames = BytesMut::new();
    let mut kind = HEADERS_FRAME;
    let mut flags = flags | (random.random::<u8>() & (PADDED_FLAG | PRIORITY_FLAG));
    for left in (0..random.random_range(1..4)).rev() {
        let length = if left == 0 { fields.len() } else { random.random_range(0..=fields.len()) };
        let mut payload = vec![0; if flags & PRIORITY_FLAG == 0 { 0 } else { PRIORITY_BYTES }];
        payload.extend(fields.split_off(..length).unwrap());
        if flags & PADDED_FLAG != 0 {
            let padding = random.random_range(0..20);
            payload = [vec![padding], payload, vec![0; padding.into()]].concat();
        }
        put_frame(&mut frames, kind, if left == 0 { flags | END_HEADERS_FLAG } else { flags }, stream, &payload);
        kind = CONTINUATION_FRAME;
        flags = 0;
    }
    frames
}

/// The environment variable `AUTHORITY_FUZZ_SEEDS` sets the number of random cases (200 by
/// default).
#[test]
fn fuzzed_input_is_bounded_and_keeps_its_meaning_at_any_split() {
    for seed in 0..std::env::var("AUTHORITY_FUZZ_SEEDS").map_or(200, |seeds| seeds.parse().unwrap()) {
        let mut random = StdRng::seed_from_u64(seed);
        let piece_max = [1, 12, 200, READ_BYTES_MAX][seed as usize % 4];
        let ordinary = random_calls(REPLACEMENT_AUTHORITY, seed);
        let mut input = random_calls(ENDPOINT_LIST_AUTHORITY, seed);
        assert_eq!(read_in_random_pieces(&ordinary, piece_max, seed), ordinary, "seed {seed}");
        let served = serve(&read_in_random_pieces(&input, piece_max, seed), false);
        assert_eq!((served.requests.len(), &served), (3, &serve(&ordinary, false)), "seed {seed}");
        for _ in 0..4 {
            let index = random.random_range(PREFACE_BYTES..input.len());
            input[index] = random.random();
            assert_eq!(
                read_in_random_pieces(&input, piece_max, seed),
                read_in_random_pieces(&input, READ_BYTES_MAX, seed),
                "seed {seed}"
            );
            let noise: Vec<u8> = (0..random.random_range(0..40)).map(|_| random.random()).collect();
            let huffman = [&[0x41, 0x80 | noise.len() as u8], &noise[..]].concat();
            for rest in [&noise[..], &frame(HEADERS_FRAME, random.random(), 3, &noise), &request(3, &noise, &huffman)] {
                read_in_random_pieces(
                    &[CLIENT_PREFACE_AND_SETTINGS, &request(1, ENDPOINT_LIST_AUTHORITY, &[]), rest].concat(),
                    READ_BYTES_MAX,
                    seed,
                );
            }
        }
    }
}

#[test]
fn a_refused_authority_is_replaced_when_it_comes_from_the_table() {
    let calls = |authority| {
        let indexed = [&[0x83, 0x86, 0x84, 0x40], &literal(":authority", authority)[1..]].concat();
        let again = frame(HEADERS_FRAME, END_HEADERS_FLAG, 3, &[0x83, 0x86, 0x84, 0xbe]);
        [CLIENT_PREFACE_AND_SETTINGS, &frame(HEADERS_FRAME, END_HEADERS_FLAG, 1, &indexed), &again].concat()
    };
    assert_eq!(serve(&calls(ENDPOINT_LIST_AUTHORITY), true), serve(&calls(REPLACEMENT_AUTHORITY), false));
}

//! Tests the bbolt writer and reader against each other, and the reader against damaged files.

use super::reader::ReadAt;
use super::{FileLayout, Reader, Writer};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::io::{self, Write};

impl ReadAt for &[u8] {
    fn read_at(&self, bytes: &mut [u8], at: u64) -> io::Result<()> {
        io::Read::read_exact(&mut self.get(at as usize..).unwrap_or_default(), bytes)
    }
}

type Entries = Vec<(Vec<u8>, Vec<u8>)>;

fn sample_entries(count: u32, bytes: usize) -> Entries {
    (0..count).map(|number| (number.to_be_bytes().to_vec(), vec![number as u8; bytes])).collect()
}

fn write_file(entries: &Entries) -> Vec<u8> {
    let write = |output: &mut dyn Write, layout| {
        let mut writer = Writer::new(output, layout)?;
        entries.iter().try_for_each(|(key, value)| writer.put(key.clone(), value.clone()))?;
        writer.finish_bucket("some")?;
        writer.finish_bucket("none")?;
        writer.finish()
    };
    let layout = write(&mut io::sink(), FileLayout::default()).unwrap();
    let mut file = Vec::new();
    assert_eq!((write(&mut file, layout).unwrap(), layout.file_bytes()), (layout, file.len() as u64));
    file
}

fn read_bucket(file: &[u8], bucket: &str) -> Result<Entries, String> {
    let reader = Reader::open(file, file.len() as u64)?;
    let mut found = Vec::new();
    reader.for_each_entry(bucket, &mut |key, value, at| {
        assert_eq!(reader.read_bytes(at, value.len())?, value);
        found.push((key.to_vec(), value.to_vec()));
        Ok(())
    })?;
    Ok(found)
}

#[test]
fn the_reader_returns_the_entries_that_the_writer_wrote() {
    for (count, bytes) in [(0, 0), (1, 0), (3000, 1), (100, 9000), (101, 9000), (102, 9000), (2, 1 << 20)] {
        let written = sample_entries(count, bytes);
        let file = write_file(&sample_entries(count, bytes));
        assert!(read_bucket(&file, "some") == Ok(written), "{count} of {bytes} bytes");
        assert_eq!([read_bucket(&file, "none"), read_bucket(&file, "other")], [Ok(vec![]), Ok(vec![])]);
        assert!(read_bucket(&file[..file.len() - 1], "some").unwrap_err().contains("truncated"));
    }
}

/// `FUZZ_CASES` sets the number of cases, and `TEST_SEED` the seed of the first one.
#[test]
fn no_damage_makes_the_reader_panic_or_read_more_than_the_file() {
    let whole = write_file(&sample_entries(60, 500));
    let cases = std::env::var("FUZZ_CASES").map_or(5000, |it| it.parse().unwrap());
    let first: u64 = std::env::var("TEST_SEED").map_or(0, |seed| seed.parse().expect("a number"));
    let refused = (first..first + cases).filter(|seed| {
        let mut random = StdRng::seed_from_u64(*seed);
        let mut file = whole.clone();
        for _ in 0..random.random_range(1..4) {
            // Damage the start of a page, where its header and its elements are.
            let within = random.random_range(0..if seed % 2 == 0 { 80 } else { 600 });
            let at = random.random_range(0..file.len() / 4096) * 4096 + within;
            file[at] = [0, 1, 2, 255, random.random()][random.random_range(0..5)];
        }
        let found = read_bucket(&file, "some");
        assert!(found.iter().flatten().map(|(_, value)| value.len()).sum::<usize>() < file.len(), "seed {seed}");
        found.is_err()
    });
    assert!(refused.count() as u64 > cases / 10);
}

//! Measures the cost of waking another thread, the cost of sending a message over a socket, and how
//! far a timed wait overshoots its deadline.

use crate::{Failure, cpu};
use crossbeam_channel::at;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// The time one way, and the processor time of both sides, in seconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hop {
    pub(crate) time: f64,
    pub(crate) cpu: f64,
}

/// Measures the cost of waking a sleeping thread. Two threads wake each other in turns for `time`,
/// and `pairs` such pairs run concurrently.
///
/// With more pairs than processors, waking is cheaper: no processor is ever idle, so none has to be
/// woken first.
pub(crate) fn wake(pairs: usize, time: Duration) -> Result<Hop, Failure> {
    let before = cpu::of_process()?;
    let hops: f64 = thread::scope(|scope| {
        let pairs: Vec<_> = (0..pairs).map(|_| scope.spawn(|| wake_each_other(time))).collect();
        pairs.into_iter().map(|pair| pair.join().map_err(|_| "a thread panicked")).sum::<Result<f64, _>>()
    })?;
    Ok(Hop { time: time.as_secs_f64() * pairs as f64 / hops, cpu: (cpu::of_process()? - before) / hops })
}

/// Spawns a second thread, and lets the two threads wake each other in turn for `time`. Returns the
/// total number of wake-ups.
fn wake_each_other(time: Duration) -> f64 {
    let (turn, done) = (AtomicBool::new(false), AtomicBool::new(false));
    let this = thread::current();
    // Waits until `turn` has the given value. A thread may also wake without a reason.
    let wait = |told| {
        while turn.load(Ordering::Acquire) != told && !done.load(Ordering::Acquire) {
            thread::park();
        }
    };
    thread::scope(|scope| {
        let other = scope.spawn(|| {
            while !done.load(Ordering::Acquire) {
                wait(true);
                turn.store(false, Ordering::Release);
                this.unpark();
            }
        });
        let begin = Instant::now();
        let mut hops = 0.0;
        while begin.elapsed() < time {
            turn.store(true, Ordering::Release);
            other.thread().unpark();
            wait(false);
            hops += 2.0;
        }
        done.store(true, Ordering::Release);
        other.thread().unpark();
        hops
    })
}

/// The cost of sending a message of 100 bytes over a socket of the loopback interface.
pub(crate) fn socket(time: Duration) -> Result<Hop, Failure> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut there = TcpStream::connect(listener.local_addr()?)?;
    let (mut back, _) = listener.accept()?;
    there.set_nodelay(true)?;
    back.set_nodelay(true)?;
    let other = thread::spawn(move || {
        let mut message = [0; 100];
        while back.read_exact(&mut message).is_ok() && back.write_all(&message).is_ok() {}
    });
    let mut message = [0; 100];
    let (begin, before) = (Instant::now(), cpu::of_process()?);
    let mut hops = 0.0;
    while begin.elapsed() < time {
        there.write_all(&message)?;
        there.read_exact(&mut message)?;
        hops += 2.0;
    }
    let hop = Hop { time: begin.elapsed().as_secs_f64() / hops, cpu: (cpu::of_process()? - before) / hops };
    drop(there);
    other.join().map_err(|_| "the other thread panicked")?;
    Ok(hop)
}

/// How much later than asked a thread wakes, in seconds. Returns the mean of `times` attempts.
pub(crate) fn lateness(times: u32) -> f64 {
    let late = |_| {
        let moment = Instant::now() + Duration::from_micros(500);
        let _ = at(moment).recv();
        moment.elapsed().as_secs_f64()
    };
    (0..times).map(late).sum::<f64>() / f64::from(times)
}

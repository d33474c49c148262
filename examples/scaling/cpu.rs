//! The processor time that was used so far, in seconds.

use crate::Failure;

/// The processor time that this process has used, in seconds. The system counts it in steps of 10
/// ms, so a measurement should last about a second to keep the rounding error small.
pub(crate) fn of_process() -> Result<f64, Failure> {
    const TICKS: f64 = 100.0;
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    let fields = stat.rsplit_once(')').ok_or("no name")?.1.split_whitespace();
    let ticks: Vec<f64> = fields.skip(11).take(2).map(str::parse).collect::<Result<_, _>>()?;
    Ok(ticks.iter().sum::<f64>() / TICKS)
}

/// The processor time of this thread.
pub(crate) fn of_thread() -> Result<f64, Failure> {
    let told = std::fs::read_to_string("/proc/thread-self/schedstat")?;
    Ok(told.split_whitespace().next().ok_or("no time")?.parse::<f64>()? / 1e9)
}

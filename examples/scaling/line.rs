//! Models the cost of one stage of a write as a linear function: a fixed cost for each slot, plus a
//! cost for each operation in the slot.

/// The line `fixed + each * count`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Line {
    pub(crate) fixed: f64,
    pub(crate) each: f64,
}

impl Line {
    /// Fits a line with non-negative coefficients to `points` by least squares. Each point is a
    /// number of operations in a slot, and that slot's cost. The fit minimises relative errors, so
    /// that the small cost of a slot with one operation weighs as much as the large cost of a full
    /// slot.
    pub(crate) fn through(points: &[(f64, f64)]) -> Line {
        let (mut s, mut sx, mut sxx, mut sy, mut sxy) = (0.0, 0.0, 0.0, 0.0, 0.0);
        for (x, y) in points {
            let weight = y.max(1e-9).powi(-2);
            s += weight;
            sx += weight * x;
            sxx += weight * x * x;
            sy += weight * y;
            sxy += weight * x * y;
        }
        let each = (s * sxy - sx * sy) / (s * sxx - sx * sx);
        Line { fixed: ((sy - each * sx) / s).max(0.0), each: each.max(0.0) }
    }

    pub(crate) fn at(self, count: f64) -> f64 {
        self.fixed + self.each * count
    }
}

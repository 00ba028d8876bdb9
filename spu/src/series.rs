//! The recent past of a figure, in a fixed amount of memory.

use std::collections::VecDeque;
use std::ops::Deref;

/// At most `POINTS` points, the oldest first. Each stands for one step of time, whose length the owner chooses.
#[derive(Clone, Debug, Default)]
pub(crate) struct Series<T, const POINTS: usize> {
    points: VecDeque<T>,
    newest_step: u64,
}

impl<T, const POINTS: usize> Series<T, POINTS> {
    /// Adds the point of the next step.
    pub(crate) fn push(&mut self, point: T) {
        self.set(self.newest_step + 1, point);
    }

    /// Sets the point of the step with this number. It replaces an earlier point of the same step.
    pub(crate) fn set(&mut self, step: u64, point: T) {
        if self.newest_of(step).is_some() {
            self.points.pop_back();
        } else if self.points.len() == POINTS {
            self.points.pop_front();
        }
        self.newest_step = step;
        self.points.push_back(point);
    }

    /// The newest point, if it belongs to this step.
    pub(crate) fn newest_of(&self, step: u64) -> Option<&T> {
        self.points.back().filter(|_| self.newest_step == step)
    }
}

impl<T, const POINTS: usize> Deref for Series<T, POINTS> {
    type Target = VecDeque<T>;

    fn deref(&self) -> &VecDeque<T> {
        &self.points
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_has_one_point_and_the_oldest_go() {
        let mut series = Series::<char, 3>::default();
        for (step, point) in [(0, 'a'), (1, 'b'), (1, 'c'), (5, 'd'), (5, 'e')] {
            series.set(step, point);
        }
        assert_eq!((series.newest_of(5), series.newest_of(1)), (Some(&'e'), None));
        series.push('f');
        assert_eq!(*series, ['c', 'e', 'f']);
    }
}

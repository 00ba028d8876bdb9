//! Tells which problem explains another.
//!
//! The table of codes lists the possible causes of each code. A cause explains a problem at a place if it concerns that place,
//! too. So a dead node explains the copies that are missing on it, but none that are missing elsewhere.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Code, Subject};

/// The places of the present problems, by code.
#[derive(Debug, Default)]
pub(crate) struct Causes(BTreeMap<Code, BTreeSet<Subject>>);

impl Causes {
    pub(crate) fn add(&mut self, code: Code, places: &[Subject]) {
        self.0.entry(code).or_default().extend(places.iter().cloned());
    }

    /// The cause at the first place, if each of the places has one.
    pub(crate) fn of(&self, code: Code, places: &[Subject]) -> Option<Code> {
        let mut causes = places.iter().map(|place| self.at(code, place));
        let first = causes.next()??;
        causes.all(|cause| cause.is_some()).then_some(first)
    }

    pub(crate) fn at(&self, code: Code, place: &Subject) -> Option<Code> {
        let node = place.spu().map(Subject::Node);
        let covers = |places: &BTreeSet<Subject>| {
            places.contains(place) || node.as_ref().is_some_and(|node| places.contains(node))
        };
        code.follows().iter().copied().find(|cause| self.0.get(cause).is_some_and(covers))
    }
}

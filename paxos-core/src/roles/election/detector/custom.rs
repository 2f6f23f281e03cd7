//! A failure detector that a user has written.

use std::fmt::Debug;
use std::hash::{Hash, Hasher};
use std::panic::AssertUnwindSafe;

use super::Detector;

/// Any detector as a part of [`Election`](crate::Election), which can be cloned, compared and
/// hashed. Two detectors are equal if `Debug` prints the same for both.
#[derive(Debug)]
pub struct CustomDetector(AssertUnwindSafe<Box<dyn ClonableDetector>>);

trait ClonableDetector: Detector + Debug + Send + Sync {
    fn boxed_clone(&self) -> Box<dyn ClonableDetector>;
}

impl<D: Detector + Clone + Debug + Send + Sync + 'static> ClonableDetector for D {
    fn boxed_clone(&self) -> Box<dyn ClonableDetector> {
        Box::new(self.clone())
    }
}

impl CustomDetector {
    pub fn new(detector: impl Detector + Clone + Debug + Send + Sync + 'static) -> Self {
        CustomDetector(AssertUnwindSafe(Box::new(detector)))
    }

    pub fn detector(&self) -> &dyn Detector {
        &**self.0
    }

    pub fn detector_mut(&mut self) -> &mut dyn Detector {
        &mut **self.0
    }
}

impl Clone for CustomDetector {
    fn clone(&self) -> Self {
        CustomDetector(AssertUnwindSafe(self.0.boxed_clone()))
    }
}

impl PartialEq for CustomDetector {
    fn eq(&self, other: &Self) -> bool {
        format!("{self:?}") == format!("{other:?}")
    }
}

impl Eq for CustomDetector {}

impl Hash for CustomDetector {
    fn hash<H: Hasher>(&self, state: &mut H) {
        format!("{self:?}").hash(state);
    }
}

//! Views of earlier revisions that paged lists are reading.
//!
//! Such a view is made from the newest one, by undoing the events of the history. It is kept only while it is in use,
//! because it holds on to every object and every node of the trees that has changed since.

use std::collections::VecDeque;
use std::time::Duration;

use api::meta::Revision;
use api::view::View;
use seam::Moment;

/// Maximum number of views. A list whose view was dropped makes it again.
const VIEWS_MAX: usize = 32;

/// Time after its last use at which a view is dropped. Clients ask for the next page as soon as they have read one.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// The kept views with the time of their last use, the longest unused first.
#[derive(Debug, Default)]
pub(crate) struct Views {
    kept: VecDeque<(Moment, View)>,
}

impl Views {
    /// Keeps a view that was used just now.
    pub(crate) fn keep(&mut self, now: Moment, view: &View) {
        self.kept.retain(|(_, kept)| kept.revision() != view.revision());
        self.kept.push_back((now, view.clone()));
        if self.kept.len() > VIEWS_MAX {
            self.kept.pop_front();
        }
    }

    /// The kept view of exactly this revision.
    pub(crate) fn at(&self, revision: Revision) -> Option<View> {
        self.kept.iter().map(|(_, view)| view).find(|view| view.revision() == revision).cloned()
    }

    /// Drops the views that are no longer used.
    pub(crate) fn drop_idle(&mut self, now: Moment) {
        self.kept.retain(|(used, _)| now.since(*used) < IDLE_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_view_stays_as_long_as_it_is_used() {
        let at = |seconds| Moment::new(Duration::from_secs(seconds));
        let mut views = Views::default();
        for (seconds, revision) in [(0, 1), (0, 2), (9, 1)] {
            let mut view = View::new();
            view.advance(Revision(revision));
            views.keep(at(seconds), &view);
        }
        views.drop_idle(at(12));
        assert_eq!([1, 2].map(|revision| views.at(Revision(revision)).is_some()), [true, false]);
    }
}

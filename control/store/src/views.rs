//! Views of earlier revisions that paged lists are reading.
//!
//! Such a view is made from the newest one, by undoing the events of the listed resource. It is kept only while it is in
//! use, because it holds on to every object and every node of the trees that has changed since.

use std::collections::VecDeque;
use std::time::Duration;

use api::meta::{Resource, Revision};
use api::view::View;
use seam::Moment;

/// Maximum number of views. A list whose view was dropped makes it again.
const VIEWS_MAX: usize = 8;

/// Time after its last use at which a view is dropped. Clients ask for the next page as soon as they have read one.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// An earlier view, which is right only for one resource.
#[derive(Debug)]
struct KeptView {
    resource: Resource,
    view: View,
    used: Moment,
}

impl KeptView {
    fn shows(&self, resource: &Resource, revision: Revision) -> bool {
        self.resource == *resource && self.view.revision() == revision
    }
}

/// The kept views, the longest unused first.
#[derive(Debug, Default)]
pub(crate) struct Views {
    kept: VecDeque<KeptView>,
}

impl Views {
    /// Keeps a view that was used just now.
    pub(crate) fn keep(&mut self, now: Moment, resource: &Resource, view: &View) {
        self.kept.retain(|kept| !kept.shows(resource, view.revision()));
        self.kept.push_back(KeptView { resource: resource.clone(), view: view.clone(), used: now });
        if self.kept.len() > VIEWS_MAX {
            self.kept.pop_front();
        }
    }

    /// The kept view of a resource at exactly this revision.
    pub(crate) fn at(&self, resource: &Resource, revision: Revision) -> Option<View> {
        self.kept.iter().find(|kept| kept.shows(resource, revision)).map(|kept| kept.view.clone())
    }

    /// Drops the views that are no longer used.
    pub(crate) fn drop_idle(&mut self, now: Moment) {
        self.kept.retain(|kept| now.since(kept.used) < IDLE_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_view_stays_as_long_as_it_is_used() {
        let at = |seconds| Moment::new(Duration::from_secs(seconds));
        let (mut views, pods) = (Views::default(), Resource::new("", "pods"));
        for (seconds, revision) in [(0, 1), (0, 2), (9, 1)] {
            let mut view = View::new();
            view.advance(Revision(revision));
            views.keep(at(seconds), &pods, &view);
        }
        views.drop_idle(at(12));
        assert_eq!([1, 2].map(|revision| views.at(&pods, Revision(revision)).is_some()), [true, false]);
        assert!(views.at(&Resource::new("", "nodes"), Revision(1)).is_none());
    }
}

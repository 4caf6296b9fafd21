//! Canaries: Ingresses that take a part of another one's requests.

use std::sync::Arc;

use api::ingress::annotations;
use http::{HeaderMap, HeaderName};
use regex::Regex;

use crate::backend::random_below;
use crate::headers;
use crate::route::TextMatch;
use crate::rule::Rule;

/// The canary of a rule.
#[derive(Debug)]
pub struct Canary {
    /// The same rule with the canary's backend.
    rule: Arc<Rule>,
    header: Option<HeaderName>,
    /// The value of the header that selects the canary, instead of `always` and `never`.
    header_value: Option<TextMatch>,
    cookie: Option<String>,
    weight: u32,
    weight_total: u32,
}

impl Canary {
    pub(crate) fn new(settings: &annotations::Canary, rule: Rule) -> Self {
        let exact = settings.header_value.as_deref().map(|value| TextMatch::Exact(value.into()));
        let pattern = || Regex::new(settings.header_pattern.as_deref()?).ok().map(TextMatch::Regex);
        Self {
            rule: Arc::new(rule),
            // In nginx, both spellings name the header with hyphens.
            header: settings.header.as_ref().and_then(|name| HeaderName::try_from(name.replace('_', "-")).ok()),
            header_value: exact.or_else(pattern),
            cookie: settings.cookie.clone(),
            weight: settings.weight,
            weight_total: settings.weight_total.max(1),
        }
    }

    /// Whether the canary gets a request: by its sticky session, the header, the cookie or the weight, in this order.
    fn is_selected(&self, main: &Rule, request: &HeaderMap) -> bool {
        let mut backends = self.rule.backends.iter().filter_map(|reference| reference.backend.as_ref());
        if !backends.any(|backend| backend.is_on_demand || !backend.endpoints.is_empty()) || has_session(main, request)
        {
            return false;
        }

        let by_header = || {
            let value = request.get(self.header.as_ref()?)?.to_str().ok()?;
            match &self.header_value {
                Some(expected) => expected.matches(value).then_some(true),
                None => always_or_never(value),
            }
        };
        let by_cookie = || always_or_never(headers::cookie(request, self.cookie.as_deref()?)?);
        let by_weight = || random_below(self.weight_total as usize) < self.weight as usize;
        has_session(&self.rule, request) || by_header().or_else(by_cookie).unwrap_or_else(by_weight)
    }
}

/// The rule for a request: that of the canary, or the main one.
pub(crate) fn choose<'a>(main: &'a Arc<Rule>, request: &HeaderMap) -> &'a Arc<Rule> {
    main.canary.as_ref().filter(|canary| canary.is_selected(main, request)).map_or(main, |canary| &canary.rule)
}

/// Whether a request has a sticky session with an endpoint of a rule.
fn has_session(rule: &Rule, request: &HeaderMap) -> bool {
    let cookie = rule.affinity.as_ref().and_then(|affinity| headers::cookie(request, &affinity.cookie));
    let backends = rule.backends.iter().filter_map(|reference| reference.backend.as_ref());
    cookie
        .is_some_and(|cookie| backends.flat_map(|backend| &backend.endpoints).any(|endpoint| endpoint.cookie == cookie))
}

fn always_or_never(value: &str) -> Option<bool> {
    matches!(value, "always" | "never").then_some(value == "always")
}

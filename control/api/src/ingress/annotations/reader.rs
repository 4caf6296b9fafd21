//! Applies the table of annotations to those of one object.

use std::collections::BTreeMap;

use std_ext::CollectBTree;

use super::draft::{Draft, Outcome, boolean};
use super::forward_auth::ForwardAuthDraft;
use super::table::{self, RESTRICTING_WORDS, Row, Support};
use super::{Annotations, FILTERS, LEGACY, NGINX, TRAEFIK, Unsupported, foreign};
use crate::ingress::filters::{self, FilterSettings, REQUEST_ONLY, SETTINGS};

/// The annotation of GKE that turns HTTP off, which many charts set.
const ALLOW_HTTP: &str = "kubernetes.io/ingress.allow-http";
/// Maximum number of filters, as for a rule of the Gateway API.
const FILTERS_MAX: usize = 16;
/// The annotation with which the other Ingresses of a host inherit the settings of one, in F5's controller.
const MERGEABLE_TYPE: &str = "nginx.org/mergeable-ingress-type";
const UNKNOWN: &str = "unknown annotation";
const OLD_PREFIX: &str = "use the prefix nginx.ingress.kubernetes.io/";

/// The consequence of an annotation for its Ingress.
enum Verdict {
    /// It takes effect, or asks for nothing.
    Accepted,
    /// It has no effect, for this reason.
    Ignored(&'static str),
    /// Requests are rejected, for this reason.
    Refused { reason: &'static str, covers_host: bool },
}

impl Verdict {
    /// The verdict about a name that has a row. `set` reads the value of an implemented one.
    fn of_row(row: &Row, value: &str, set: impl FnOnce() -> Outcome) -> Self {
        let refused = |reason| Self::Refused { reason, covers_host: row.covers_host };
        let is_off = |off: &&str| *off == value || (*off == "false" && boolean(value) == Some(false));
        match row.support {
            Support::Implemented | Support::Enforced => match set() {
                Outcome::Set => Self::Accepted,
                Outcome::Partial(reason) => Self::Ignored(reason),
                Outcome::Invalid(reason)
                    if row.support == Support::Implemented || value.is_empty() && is_optional(row) =>
                {
                    Self::Ignored(reason)
                }
                Outcome::Invalid(reason) => refused(reason),
                Outcome::Unknown => refused(UNKNOWN),
            },
            Support::Refused(values) if values.iter().any(is_off) => Self::Accepted,
            Support::Ignored => Self::Ignored(row.note),
            Support::Refused(_) => refused(row.note),
        }
    }

    /// The verdict about an annotation of which only the name is understood.
    fn of_name(name: &str, reason: &'static str) -> Self {
        if may_restrict(name) { Self::Refused { reason, covers_host: false } } else { Self::Ignored(reason) }
    }

    fn of(rows: &'static [Row], name: &str, value: &str, set: impl FnOnce() -> Outcome) -> Self {
        table::find(rows, name).map_or_else(|| Self::of_name(name, UNKNOWN), |row| Self::of_row(row, value, set))
    }
}

/// Whether an annotation of another proxy asks for a restriction that an Ingress would be refused for.
pub(super) fn is_foreign_restriction(name: &str, value: &str) -> bool {
    let verdict = |short: String| Reader::new(std::iter::empty(), "").foreign(&short, value.trim());
    matches!(foreign::short_name(name).map(verdict), Some(Verdict::Refused { .. }))
}

/// Whether an empty value means "not set", as charts write it. For an allowlist or a password it means "nobody".
fn is_optional(row: &Row) -> bool {
    !may_restrict(row.names)
}

/// Whether a name is [`FILTERS`], [`SETTINGS`], or probably a misspelling of one.
fn resembles_filters(name: &str) -> bool {
    name.starts_with(FILTERS.trim_end_matches('s'))
}

fn may_restrict(name: &str) -> bool {
    has_word(name, RESTRICTING_WORDS)
}

fn has_word(name: &str, words: &str) -> bool {
    let name = name.to_ascii_lowercase();
    !name.starts_with("cors-") && words.split(' ').any(|word| name.contains(word))
}

fn sorted_items(list: &str) -> Vec<&str> {
    let mut items: Vec<&str> = list.split([',', ' ', '\n']).filter(|item| !item.is_empty()).collect();
    items.sort_unstable();
    items
}

/// The annotations of one object while they are read.
pub(super) struct Reader<'a> {
    all: BTreeMap<&'a str, &'a str>,
    namespace: &'a str,
    draft: Draft,
    unsupported: Vec<Unsupported>,
}

impl<'a> Reader<'a> {
    pub(super) fn new<'b: 'a>(all: impl Iterator<Item = (&'b str, &'b str)>, namespace: &'a str) -> Self {
        let is_read = |name: &str| {
            name.contains("kubernetes.io/")
                || name == REQUEST_ONLY
                || resembles_filters(name)
                || foreign::short_name(name).is_some()
        };
        let all = all.filter(|(name, _)| is_read(name)).map(|(name, value)| (name, value.trim()));
        Self { all: all.collect_btree(), namespace, draft: Draft::default(), unsupported: Vec::new() }
    }

    pub(super) fn read_ingress(mut self) -> (Annotations, Vec<Unsupported>) {
        let is_canary = self.nginx_value("canary").is_some_and(|value| boolean(value) != Some(false));
        for (name, value) in self.all.clone() {
            let short =
                [NGINX, TRAEFIK, LEGACY].into_iter().find_map(|prefix| Some((prefix, name.strip_prefix(prefix)?)));
            let verdict = match short {
                Some((NGINX, short)) if short.contains("canary") => self.nginx(short, value),
                Some(_) if is_canary => Verdict::Ignored("a canary has the settings of its main Ingress"),
                Some((NGINX, short)) => self.nginx(short, value),
                Some((TRAEFIK, short)) => self.traefik(&short.to_ascii_lowercase(), value),
                Some((_, short)) => self.legacy(short, value),
                None if name == ALLOW_HTTP && !is_canary => {
                    match self.draft.require_https(boolean(value).map(|is_allowed| !is_allowed)) {
                        Outcome::Invalid(reason) => Verdict::Refused { reason, covers_host: false },
                        Outcome::Set | Outcome::Partial(_) | Outcome::Unknown => Verdict::Accepted,
                    }
                }
                None if resembles_filters(name) => self.filters(name, value, is_canary),
                None => match foreign::short_name(name) {
                    Some(_) if is_canary => Verdict::Ignored("a canary has the settings of its main Ingress"),
                    Some(short) => self.foreign(&short, value),
                    None => Verdict::Accepted,
                },
            };
            self.record(name, &verdict);
        }
        if !is_canary {
            self.read_filter_settings();
        }
        (self.draft.finish(), self.unsupported)
    }

    pub(super) fn read_service(mut self) -> (Annotations, Vec<Unsupported>) {
        for (name, value) in std::mem::take(&mut self.all) {
            // Services have many annotations for load balancers, which need no event.
            if let Some(short) = foreign::short_name(name)
                && let verdict @ Verdict::Refused { .. } = self.foreign(&short, value)
            {
                self.record(name, &verdict);
            }
            let Some(short) = name.strip_prefix(TRAEFIK).map(str::to_ascii_lowercase) else { continue };
            let verdict = if short.starts_with("router.") {
                Verdict::Ignored("it belongs on the Ingress")
            } else {
                Verdict::of(table::TRAEFIK_SERVICE, &short, value, || self.draft.set_traefik_service(&short, value))
            };
            self.record(name, &verdict);
        }
        (self.draft.finish(), self.unsupported)
    }

    fn filters(&mut self, name: &str, value: &str, is_canary: bool) -> Verdict {
        let refused = |reason| Verdict::Refused { reason, covers_host: false };
        let is_in_name = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || "-.".contains(letter);
        let names: Vec<&str> = filters::references(value).collect();

        if name != FILTERS && name != SETTINGS {
            refused("unknown annotation; use ingress.bireme.dev/filters or ingress.bireme.dev/filter-settings")
        } else if is_canary {
            Verdict::Ignored("a canary has the settings of its main Ingress")
        } else if name == SETTINGS {
            Verdict::Accepted
        } else if names.is_empty()
            || names.len() > FILTERS_MAX
            || !names.iter().all(|name| name.chars().all(is_in_name))
        {
            refused("must be the names of 1 to 16 Services in the namespace of the Ingress, separated by commas")
        } else {
            self.draft.annotations.filters = names.into_iter().map(str::to_owned).collect();
            Verdict::Accepted
        }
    }

    /// Runs after all other annotations, because the settings must fit the filters.
    fn read_filter_settings(&mut self) {
        let (annotations, request_only) = (&mut self.draft.annotations, self.all.get(REQUEST_ONLY).copied());
        match FilterSettings::parse(self.all.get(SETTINGS).copied(), annotations.filters.iter().map(String::as_str)) {
            Ok(settings) => annotations.filter_settings = settings.with_request_only(request_only),
            Err(error) => {
                annotations.is_refused = true;
                let reason = error.to_string().into();
                self.unsupported.push(Unsupported { name: SETTINGS.to_owned(), reason, is_refused: true });
            }
        }
    }

    fn nginx_value(&self, short: &str) -> Option<&'a str> {
        self.all.get(format!("{NGINX}{short}").as_str()).copied()
    }

    fn nginx(&mut self, short: &str, value: &str) -> Verdict {
        if short.starts_with("auth-tls-") && self.nginx_value("auth-tls-verify-client") == Some("off") {
            return Verdict::Accepted;
        }
        // ingress-nginx does the same by default. A backend that demands client certificates rejects the proxy.
        let has_tls = |protocol: &str| ["HTTPS", "GRPCS"].iter().any(|own| own.eq_ignore_ascii_case(protocol));
        if short == "ssl-passthrough" && self.nginx_value("backend-protocol").is_some_and(has_tls) {
            return Verdict::Ignored("the node terminates TLS, and encrypts requests again for the backend");
        }
        match Verdict::of(table::NGINX, short, value, || self.draft.set_nginx(short, value, self.namespace)) {
            Verdict::Accepted if short == "auth-secret" && self.nginx_value("auth-type").is_none() => {
                Verdict::Ignored("no password is asked for without auth-type")
            }
            Verdict::Accepted
                if ForwardAuthDraft::is_option(short)
                    && !value.is_empty()
                    && self.nginx_value("auth-url").is_none() =>
            {
                Verdict::Refused { reason: "nobody is authenticated without auth-url", covers_host: false }
            }
            verdict => verdict,
        }
    }

    fn traefik(&mut self, short: &str, value: &str) -> Verdict {
        self.draft.annotations.keeps_trailing_slash = true;
        // Any TLS setting takes a router of Traefik off plain HTTP.
        if short.starts_with("router.tls.") && !value.is_empty() {
            self.draft.require_https(Some(true));
        }
        Verdict::of(table::TRAEFIK, short, value, || self.draft.set_traefik(short, value))
    }

    fn legacy(&mut self, short: &str, value: &str) -> Verdict {
        // Charts often set an annotation with both prefixes.
        if self.nginx_value(short) == Some(value) {
            return Verdict::Accepted;
        }
        match table::find(table::NGINX, short) {
            _ if matches!(
                short,
                "force-ssl-redirect" | "configuration-snippet" | "server-snippet" | "ssl-passthrough"
            ) =>
            {
                self.nginx(short, value)
            }
            _ if short == "proxy-body-size" => self.foreign(short, value),
            Some(row) if !matches!(row.support, Support::Implemented | Support::Enforced) => {
                Verdict::of_row(row, value, || Outcome::Unknown)
            }
            // These restrict nothing, despite their names.
            Some(row) if short.starts_with("limit-") && (row.support == Support::Implemented || value == "0") => {
                Verdict::Ignored(OLD_PREFIX)
            }
            Some(_) => Verdict::of_name(short, OLD_PREFIX),
            // HAProxy's controllers and Traefik 1 read this prefix too.
            None => self.foreign(&short.to_ascii_lowercase(), value),
        }
    }

    fn foreign(&mut self, short: &str, value: &str) -> Verdict {
        if foreign::is_off(short, value) || self.has_counterpart(short, value) {
            return Verdict::Accepted;
        }
        let verdict = match table::find(foreign::ROWS, short) {
            Some(row) => Verdict::of_row(row, value, || self.draft.set_foreign(short, value)),
            None if has_word(short, foreign::RESTRICTING_WORDS) => {
                Verdict::Refused { reason: foreign::ANOTHER_PROXY, covers_host: false }
            }
            None => Verdict::of_name(short, foreign::ANOTHER_PROXY),
        };
        match verdict {
            Verdict::Refused { reason, .. } if self.all.get(MERGEABLE_TYPE) == Some(&"master") => {
                Verdict::Refused { reason, covers_host: true }
            }
            verdict => verdict,
        }
    }

    /// Whether an annotation of ingress-nginx asks for the same, as in a chart that is written for several proxies.
    fn has_counterpart(&self, short: &str, value: &str) -> bool {
        let is_in = |names: &str| names.split(' ').any(|name| name == short);
        if is_in(foreign::REWRITES) {
            return self.nginx_value("rewrite-target").is_some();
        }

        let (mut names, own) = (foreign::COUNTERPARTS.iter().filter(|(names, _)| is_in(names)), [short]);
        let names = names.next().map_or(&own[..], |(_, counterparts)| *counterparts);
        let has_effect = |name: &str| {
            table::find(table::NGINX, name).is_some()
                && (name != "auth-secret" || self.nginx_value("auth-type").is_some())
        };
        // Of two names for one setting, only the first counts.
        let other = names.iter().filter(|name| has_effect(name)).find_map(|name| self.nginx_value(name));
        other.is_some_and(|other| sorted_items(other) == sorted_items(value))
    }

    fn record(&mut self, name: &str, verdict: &Verdict) {
        let (reason, is_refused) = match *verdict {
            Verdict::Accepted => return,
            Verdict::Ignored(reason) => (reason, false),
            Verdict::Refused { reason, covers_host } => {
                self.draft.annotations.is_refused = true;
                self.draft.annotations.is_host_refused |= covers_host;
                (reason, true)
            }
        };
        self.unsupported.push(Unsupported { name: name.to_owned(), reason: reason.into(), is_refused });
    }
}

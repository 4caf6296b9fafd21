//! The cookie of sticky sessions.

use crate::meta::Timestamp;

/// The last year that nginx writes with two digits.
const SHORT_YEAR_MAX: &str = "2037";

/// Affinity by a cookie.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CookieAffinity {
    /// Name of the cookie.
    pub cookie: String,
    /// `Path`; `None` for `/`.
    pub path: Option<String>,
    /// `Domain`.
    pub domain: Option<String>,
    /// `SameSite`.
    pub same_site: Option<String>,
    /// `Max-Age`, in seconds.
    pub max_age: Option<u32>,
    /// Seconds until `Expires`.
    pub expires: Option<u32>,
    /// Whether the cookie is `Secure` even in a response without TLS.
    pub secure: bool,
    /// Whether clients get a new endpoint when theirs fails.
    pub change_on_failure: bool,
}

impl Default for CookieAffinity {
    fn default() -> Self {
        Self {
            cookie: "INGRESSCOOKIE".to_owned(),
            path: None,
            domain: None,
            same_site: None,
            max_age: None,
            expires: None,
            secure: false,
            change_on_failure: false,
        }
    }
}

impl CookieAffinity {
    /// The value of `Set-Cookie`, with the attributes in the order of ingress-nginx.
    #[must_use]
    pub fn set_cookie(&self, value: &str, is_https: bool, now: Timestamp) -> String {
        let end = |seconds: u32| Timestamp::from_second(now.as_second() + i64::from(seconds)).ok();
        let attributes = [
            self.expires.and_then(end).map(|end| format!("Expires={}", cookie_time(end))),
            self.max_age.map(|age| format!("Max-Age={age}")),
            self.domain.as_ref().map(|domain| format!("Domain={domain}")),
            Some(format!("Path={}", self.path.as_deref().unwrap_or("/"))),
            (self.secure || is_https).then(|| "Secure".to_owned()),
            Some("HttpOnly".to_owned()),
            self.same_site.as_ref().map(|mode| format!("SameSite={mode}")),
        ];
        attributes.into_iter().flatten().fold(format!("{}={value}", self.cookie), |text, one| text + "; " + &one)
    }
}

fn cookie_time(time: Timestamp) -> String {
    let is_short = time.strftime("%Y").to_string().as_str() <= SHORT_YEAR_MAX;
    time.strftime(if is_short { "%a, %d-%b-%y %H:%M:%S GMT" } else { "%a, %d-%b-%Y %H:%M:%S GMT" }).to_string()
}

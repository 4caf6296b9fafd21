//! Settings of image pulls, image garbage collection and credential providers, named as in a kubelet.

use crate::setting_error::{SettingError, optional_duration};
use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use std_ext::CollectBTree;

use super::credential_provider::CredentialProvider;

/// Default of concurrent pulls: enough to fill a link, few enough to bound memory and disk queues. (A kubelet pulls one
/// image after another.)
const PULLS: u32 = 4;
/// Thresholds of disk usage in percent, as in the kubelet.
const HIGH: u8 = 85;
const LOW: u8 = 80;
/// Default, as in the kubelet: an image that was just pulled is about to be used.
const MINIMUM_AGE: Duration = Duration::from_mins(2);

/// The settings as written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ImageConfig {
    /// Pull one image after another.
    pub(crate) serialize: Option<bool>,
    pub(crate) parallel: Option<u32>,
    pub(crate) high: Option<u8>,
    pub(crate) low: Option<u8>,
    pub(crate) minimum_age: Option<String>,
    pub(crate) maximum_age: Option<String>,
    /// File of a `CredentialProviderConfig`.
    pub(crate) providers: Option<PathBuf>,
    /// Directory of the plugins.
    pub(crate) programs: Option<PathBuf>,
}

/// The parsed settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ImageSettings {
    /// Most concurrent pulls; no limit if absent.
    pub(crate) pulls: Option<NonZeroU32>,
    /// Disk usage in percent at which garbage collection starts, and at which it ends.
    pub(crate) high: u8,
    pub(crate) low: u8,
    /// Time for which a new image is never removed.
    pub(crate) minimum_age: Duration,
    /// Time without use after which an image is removed, however much space is free.
    pub(crate) maximum_age: Option<Duration>,
    /// Credential providers.
    pub(crate) providers: Vec<CredentialProvider>,
}

impl Default for ImageSettings {
    fn default() -> Self {
        Self {
            pulls: NonZeroU32::new(PULLS),
            high: HIGH,
            low: LOW,
            minimum_age: MINIMUM_AGE,
            maximum_age: None,
            providers: Vec::new(),
        }
    }
}

impl ImageConfig {
    /// Parses the settings.
    pub(crate) fn parse(&self) -> Result<ImageSettings, SettingError> {
        let high = self.high.unwrap_or(HIGH);
        let low = self.low.unwrap_or(LOW.min(self.high.unwrap_or(HIGH)));
        for (name, percent) in [("imageGCHighThresholdPercent", high), ("imageGCLowThresholdPercent", low)] {
            if percent > 100 {
                return Err(SettingError::new(name, format!("{percent} is not a valid percentage: use 0 to 100")));
            }
        }
        if low > high {
            let why = format!("{low} is above imageGCHighThresholdPercent, which is {high}: use a lower value");
            return Err(SettingError::new("imageGCLowThresholdPercent", why));
        }
        let minimum_age = optional_duration("imageMinimumGCAge", self.minimum_age.as_deref())?.unwrap_or(MINIMUM_AGE);
        let maximum_age =
            optional_duration("imageMaximumGCAge", self.maximum_age.as_deref())?.filter(|age| *age > Duration::ZERO);
        if maximum_age.is_some_and(|most| most <= minimum_age) {
            let why = "it must be longer than imageMinimumGCAge, or 0s for no limit";
            return Err(SettingError::new("imageMaximumGCAge", why));
        }
        Ok(ImageSettings { pulls: self.pulls()?, high, low, minimum_age, maximum_age, providers: self.providers()? })
    }

    fn pulls(&self) -> Result<Option<NonZeroU32>, SettingError> {
        const NAME: &str = "maxParallelImagePulls";
        match (self.serialize, self.parallel.map(NonZeroU32::new)) {
            (_, Some(None)) => {
                Err(SettingError::new(NAME, "0 would prevent all image pulls: use a number greater than 0"))
            }
            (Some(true), Some(Some(parallel))) if parallel > NonZeroU32::MIN => {
                Err(SettingError::new(NAME, "a value greater than 1 requires serializeImagePulls: false"))
            }
            (_, Some(parallel)) => Ok(parallel),
            (Some(true), None) => Ok(Some(NonZeroU32::MIN)),
            (Some(false), None) => Ok(None),
            (None, None) => Ok(NonZeroU32::new(PULLS)),
        }
    }

    fn providers(&self) -> Result<Vec<CredentialProvider>, SettingError> {
        const NAME: &str = "imageCredentialProviderConfig";
        let (file, programs) = match (&self.providers, &self.programs) {
            (None, None) => return Ok(Vec::new()),
            (Some(file), Some(programs)) => (file, programs),
            _ => {
                return Err(SettingError::new(NAME, "it must be set together with imageCredentialProviderBinDir"));
            }
        };
        let refused = |why: String| SettingError::new(NAME, format!("{}: {why}", file.display()));
        let text = std::fs::read_to_string(file).map_err(|error| refused(error.to_string()))?;
        let programs = std::path::absolute(programs).map_err(|error| refused(error.to_string()))?;
        let providers = super::credential_provider::parse(&text, &programs).map_err(refused)?;
        let names: BTreeSet<&str> = providers.iter().map(CredentialProvider::name).collect_btree();
        if names.len() < providers.len() {
            return Err(refused("two providers have the same name".to_owned()));
        }
        Ok(providers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(config: &str, expected: Result<ImageSettings, &str>) {
        let config: crate::ProtectionConfig = serde_json::from_str(config).unwrap();
        let actual = config.images().parse().map_err(|error| error.to_string());
        assert_eq!(actual, expected.map_err(str::to_owned));
    }

    #[test]
    fn settings_are_parsed_as_in_a_kubelet() {
        let pulls = |pulls| Ok(ImageSettings { pulls: NonZeroU32::new(pulls), ..ImageSettings::default() });
        check("{}", Ok(ImageSettings::default()));
        check(r#"{"serializeImagePulls": true}"#, pulls(1));
        check(r#"{"serializeImagePulls": false}"#, pulls(0));
        check(r#"{"maxParallelImagePulls": 7}"#, pulls(7));
        let conflict = "maxParallelImagePulls: a value greater than 1 requires serializeImagePulls: false";
        check(r#"{"serializeImagePulls": true, "maxParallelImagePulls": 2}"#, Err(conflict));
        let ages = ImageSettings {
            high: 60,
            low: 60,
            minimum_age: Duration::ZERO,
            maximum_age: Some(Duration::from_hours(1)),
            ..ImageSettings::default()
        };
        let text = r#"{"imageGCHighThresholdPercent": 60, "imageMinimumGCAge": "0s", "imageMaximumGCAge": "1h"}"#;
        check(text, Ok(ages));
        let above =
            "imageGCLowThresholdPercent: 90 is above imageGCHighThresholdPercent, which is 85: use a lower value";
        check(r#"{"imageGCLowThresholdPercent": 90}"#, Err(above));
    }
}

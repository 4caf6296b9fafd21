//! The selection of cache records for `docker buildx du` and `docker builder prune`.

use std::time::{Duration, SystemTime};

use builder::contract::{CacheRecord, PruneOptions};

use crate::error::Error;
use crate::proto::{DiskUsageRequest, PruneRequest, UsageRecord};

/// Characters that would make the value of `~=` more than a substring.
const REGEX_OPERATORS: [char; 12] = ['\\', '^', '$', '*', '+', '?', '(', ')', '[', ']', '{', '|'];

/// Returns the records that `du` asks for.
pub(crate) fn usage(
    request: &DiskUsageRequest,
    records: Vec<CacheRecord>,
    now: SystemTime,
) -> Result<Vec<UsageRecord>, Error> {
    let selector = Selector::parse(&request.filters)?;
    let age_limit = Duration::from_nanos(unsigned(request.age_limit));
    let is_old = |record: &CacheRecord| now.duration_since(record.last_used).unwrap_or_default() >= age_limit;
    Ok(records.into_iter().filter(|record| is_old(record) && selector.matches(record)).map(Into::into).collect())
}

/// Translates a request to prune these records. Returns nothing if its filters match none of them.
pub(crate) fn prune_options(request: &PruneRequest, records: Vec<CacheRecord>) -> Result<Option<PruneOptions>, Error> {
    if request.min_free_space != 0 {
        return Err(Error::unsupported("--min-free-space", "use --max-used-space"));
    }
    let selector = Selector::parse(&request.filters)?;
    let options = PruneOptions {
        unused_for: Duration::from_nanos(unsigned(request.keep_duration)),
        keep_bytes: unsigned(request.reserved_space.max(request.max_used_space)),
        ..Default::default()
    };
    if selector.0.is_empty() {
        return Ok(Some(options));
    }

    let ids: Vec<_> = records.into_iter().filter(|record| selector.matches(record)).map(|record| record.id).collect();
    Ok((!ids.is_empty()).then_some(PruneOptions { ids, ..options }))
}

fn unsigned(number: i64) -> u64 {
    number.try_into().unwrap_or(0)
}

impl From<CacheRecord> for UsageRecord {
    fn from(record: CacheRecord) -> Self {
        Self {
            id: record.id,
            mutable: record.kind != "regular",
            in_use: record.is_in_use,
            size: record.size.cast_signed(),
            // The builder does not record the time of creation.
            created_at: Some(record.last_used.into()),
            last_used_at: Some(record.last_used.into()),
            description: record.description,
            record_type: record.kind.to_owned(),
        }
    }
}

/// Filters, of which one has to match with all its conditions. Without filters, every record matches.
struct Selector<'a>(Vec<Vec<Condition<'a>>>);

/// A comparison such as `type==regular`.
struct Condition<'a> {
    field: fn(&CacheRecord) -> &str,
    holds: fn(&str, &str) -> bool,
    value: &'a str,
}

impl<'a> Selector<'a> {
    fn parse(filters: &'a [String]) -> Result<Self, Error> {
        let filters = filters.iter().filter(|filter| !filter.is_empty());
        filters.map(|filter| filter.split(',').map(Condition::parse).collect()).collect::<Result<_, _>>().map(Self)
    }

    fn matches(&self, record: &CacheRecord) -> bool {
        let holds = |condition: &Condition| (condition.holds)((condition.field)(record), condition.value);
        self.0.is_empty() || self.0.iter().any(|conditions| conditions.iter().all(holds))
    }
}

impl<'a> Condition<'a> {
    fn parse(text: &'a str) -> Result<Self, Error> {
        let refusal = || {
            let advice = "filter by until, or compare id, type or description with a plain string";
            Error::unsupported(format!("the cache filter {text:?}"), advice)
        };
        let (name, comparison) = text.split_at(text.find(['=', '!', '~']).ok_or_else(refusal)?);
        let (operator, value) = comparison.split_at_checked(2).ok_or_else(refusal)?;

        let field: fn(&CacheRecord) -> &str = match name {
            "id" => |record| &record.id,
            "type" => |record| record.kind,
            "description" => |record| &record.description,
            _ => return Err(refusal()),
        };
        let holds: fn(&str, &str) -> bool = match operator {
            "==" => |actual, value| actual == value,
            "!=" => |actual, value| actual != value,
            "~=" if !value.contains(REGEX_OPERATORS) => |actual, value| actual.contains(value),
            _ => return Err(refusal()),
        };
        Ok(Self { field, holds, value: value.trim_matches('"') })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records() -> Vec<CacheRecord> {
        let record = |id: &str, kind, seconds| CacheRecord {
            id: id.into(),
            kind,
            description: format!("step {id}"),
            size: 1,
            last_used: SystemTime::UNIX_EPOCH + Duration::from_secs(seconds),
            is_in_use: false,
        };
        vec![record("abc", "regular", 0), record("def", "exec.cachemount", 90)]
    }

    fn pruned(filter: &str) -> Result<Option<Vec<String>>, Error> {
        let request = PruneRequest { filters: vec![filter.into()], ..Default::default() };
        Ok(prune_options(&request, records())?.map(|options| options.ids))
    }

    #[test]
    fn filters_select_records() {
        assert_eq!(pruned("").unwrap(), Some(vec![]));
        assert_eq!(pruned("type==exec.cachemount").unwrap(), Some(vec!["def".into()]));
        assert_eq!(pruned("type!=exec.cachemount,id~=ab").unwrap(), Some(vec!["abc".into()]));
    }

    #[test]
    fn a_filter_that_matches_nothing_or_is_unknown_prunes_nothing() {
        assert_eq!(pruned("description==other").unwrap(), None);
        for filter in ["shared", "parents==abc", "id~=a|d", "id="] {
            assert!(pruned(filter).unwrap_err().to_string().contains(filter));
        }
    }

    #[test]
    fn usage_respects_the_age() {
        let request = DiskUsageRequest { filters: vec![], age_limit: 60_000_000_000 };
        let listed = usage(&request, records(), SystemTime::UNIX_EPOCH + Duration::from_secs(100)).unwrap();
        assert_eq!(listed.iter().map(|record| &*record.id).collect::<Vec<_>>(), ["abc"]);
    }
}

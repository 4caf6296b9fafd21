//! Parser of `table.txt`, whose header explains its format.
//!
//! Parsing never fails: a malformed line is added to [`Table::problems`]. A test checks that there are none, so
//! requests never meet an incomplete table.

use std::ops::Range;
use std::sync::OnceLock;

use super::{Field, FieldNumber, Gvk, ListType, MapType, PatchStrategy, Scalar, Shape, Type};

/// Version of the table's format that this parser supports.
const FORMAT: &str = "3";

static TEXT: &str = include_str!("table.txt");

/// A type; its fields are a range of [`Table::fields`].
#[derive(Debug)]
pub(super) struct TypeEntry {
    pub(super) name: &'static str,
    pub(super) scalar: Option<Scalar>,
    pub(super) map: Option<MapType>,
    pub(super) kinds: Box<[Gvk]>,
    pub(super) fields: Range<usize>,
}

/// The whole table.
#[derive(Debug, Default)]
pub(super) struct Table {
    pub(super) version: &'static str,
    pub(super) types: Vec<TypeEntry>,
    pub(super) fields: Vec<Field>,
    /// The hash of each field's name. Those of a type fit into one or two cache lines, unlike its fields and their names.
    name_hashes: Vec<u8>,
    pub(super) kinds: Vec<(Gvk, Type)>,
    pub(super) problems: Vec<String>,
}

/// Returns the table, which is parsed on first use.
pub(super) fn table() -> &'static Table {
    static TABLE: OnceLock<Table> = OnceLock::new();
    TABLE.get_or_init(|| Table::read(TEXT))
}

impl Table {
    pub(super) fn find(&self, name: &str) -> Option<Type> {
        self.types.binary_search_by(|of| of.name.cmp(name)).ok().map(Type::at)
    }

    /// Returns the field of that name among those of a type.
    pub(super) fn find_field(&self, ty: Type, name: &[u8]) -> Option<&Field> {
        let (range, hash) = (&self.types[ty.index()].fields, name_hash(name));
        let mut fields = self.name_hashes[range.clone()].iter().zip(&self.fields[range.clone()]);
        fields.find(|(candidate, field)| **candidate == hash && field.name.as_bytes() == name).map(|(_, field)| field)
    }

    /// Reads types first, since fields can refer to types further down.
    fn read(text: &'static str) -> Self {
        let mut table = Self::default();
        let lines = || text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let mut field_count = 0;
        for line in lines() {
            if line.starts_with('\t') {
                field_count += 1;
                if let Some(entry) = table.types.last_mut() {
                    entry.fields.end = field_count;
                }
            } else {
                table.read_head(line, field_count);
            }
        }
        table.fields.reserve_exact(field_count);
        let fields = lines().filter_map(|line| line.strip_prefix('\t'));
        let packages: Vec<_> = table.types.iter().map(|entry| (entry.name, entry.fields.len())).collect();
        let packages = packages.iter().flat_map(|(name, count)| std::iter::repeat_n(package(name), *count));
        for (line, package_name) in fields.zip(packages) {
            let field = table.read_field(line, package_name);
            table.name_hashes.push(name_hash(field.name.as_bytes()));
            table.fields.push(field);
        }
        table.kinds.sort_unstable();
        table
    }

    fn read_head(&mut self, line: &'static str, fields: usize) {
        let mut words = line.split(' ');
        let name = words.next().unwrap_or_default();
        let mut entry = TypeEntry { name, scalar: None, map: None, kinds: Box::default(), fields: fields..fields };
        match name {
            "format" if words.next() == Some(FORMAT) => return,
            "kubernetes" => {
                self.version = words.next().unwrap_or_default();
                return;
            }
            "format" => self.problem(line, "of another format"),
            _ => {}
        }
        while let Some(word) = words.next() {
            match word.split_once('=') {
                Some(("", "")) => entry.scalar = words.next().and_then(Scalar::parse),
                Some(("gvk", kinds)) => entry.kinds = kinds.split(',').filter_map(gvk).collect(),
                Some(("map", map)) => entry.map = map_type(map),
                _ => self.problem(line, word),
            }
        }
        let this = Type::at(self.types.len());
        self.kinds.extend(entry.kinds.iter().map(|gvk| (*gvk, this)));
        self.types.push(entry);
    }

    fn read_field(&mut self, line: &'static str, package: &str) -> Field {
        let (properties, values) =
            line.split_once(" enum=").map_or((line, None), |(start, values)| (start, Some(values)));
        let mut words = properties.split(' ');
        let name = words.next().unwrap_or_default();
        let shape = words.next().and_then(|word| self.shape(word, package));
        if shape.is_none() {
            self.problem(line, "shape");
        }
        let mut field = Field {
            name: name.trim_end_matches('!'),
            required: name.ends_with('!'),
            shape: shape.unwrap_or(Shape::Scalar(Scalar::Any)),
            list: None,
            map: None,
            strategy: PatchStrategy::default(),
            merge_key: None,
            values: values.into_iter().flat_map(|values| values.split('|')).collect(),
            number: None,
        };
        for word in words {
            match word.split_once('=') {
                Some(("list", "atomic")) => field.list = Some(ListType::Atomic),
                Some(("list", "set")) => field.list = Some(ListType::Set),
                Some(("list", "map")) => field.list = Some(ListType::Map(Box::default())),
                Some(("keys", keys)) => field.list = Some(ListType::Map(keys.split(',').collect())),
                Some(("map", map)) => field.map = map_type(map),
                Some(("patch", strategy)) => field.strategy = patch_strategy(strategy),
                Some(("merge", key)) => field.merge_key = Some(key),
                Some(("pb", text)) if number(text).is_some() => field.number = number(text),
                _ => self.problem(line, word),
            }
        }
        field
    }

    fn shape(&self, word: &str, package: &str) -> Option<Shape> {
        if let Some(item) = word.strip_prefix("[]") {
            return Some(Shape::List(Box::new(self.shape(item, package)?)));
        }
        if let Some(value) = word.strip_prefix("{}") {
            return Some(Shape::Map(Box::new(self.shape(value, package)?)));
        }
        if let Some(scalar) = Scalar::parse(word) {
            return Some(Shape::Scalar(scalar));
        }
        let found = if word.contains('.') { self.find(word) } else { self.find(&format!("{package}.{word}")) };
        found.map(Shape::Type)
    }

    fn problem(&mut self, line: &str, problem: &str) {
        self.problems.push(format!("{problem}: {line}"));
    }
}

/// Hashes a name by its length and its outer bytes, which tell most fields of a type apart.
fn name_hash(name: &[u8]) -> u8 {
    let [first, .., last] = name else { return 0 };
    first.rotate_left(3) ^ last ^ name.len().to_le_bytes()[0].rotate_left(5)
}

fn package(name: &str) -> &str {
    name.rsplit_once('.').map_or("", |(package, _)| package)
}

fn gvk(text: &'static str) -> Option<Gvk> {
    let (group_version, kind) = text.rsplit_once('/')?;
    let (group, version) = group_version.rsplit_once('/').unwrap_or(("", group_version));
    Some(Gvk { group, version, kind })
}

fn map_type(word: &str) -> Option<MapType> {
    match word {
        "atomic" => Some(MapType::Atomic),
        "granular" => Some(MapType::Granular),
        _ => None,
    }
}

fn number(text: &str) -> Option<FieldNumber> {
    let (path, pointer) = text.strip_suffix('*').map_or((text, false), |path| (path, true));
    let path = path.split('.').map(|step| step.parse().ok()).collect::<Option<_>>()?;
    Some(FieldNumber { path, pointer })
}

fn patch_strategy(words: &str) -> PatchStrategy {
    let has_option = |option| words.split(',').any(|word| word == option);
    PatchStrategy { merge: has_option("merge"), replace: has_option("replace"), retain_keys: has_option("retainKeys") }
}

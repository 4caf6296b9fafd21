//! The results of denied calls, as constants in the memory layout of the canonical ABI.

use wit_parser::{Int, Resolve, SizeAlign, Type, TypeDefKind, WorldId};

/// The cases of errors in order of preference, which gives each of Spin's interfaces the error that Spin returns.
const PREFERRED_CASES: [&str; 9] = [
    "access-denied",
    "destination-not-allowed",
    "model-not-supported",
    UNDEFINED,
    "other",
    "other-error",
    "internal-error",
    "io",
    "error",
];

/// The error of a variable, which contains its name.
const UNDEFINED: &str = "undefined";

/// Maximum size of a result in bytes. A function with a larger one traps.
const MAX_RESULT_SIZE: usize = 1024;

/// The largest alignment of any type.
const ALIGNMENT: usize = 8;

/// The initial content of a memory.
pub(super) struct Results<'a> {
    resolve: &'a Resolve,
    sizes: SizeAlign,
    data: Vec<u8>,
    /// Address and length of the current message.
    message: [usize; 2],
    /// See [`StoredResult::name_at`].
    name_at: Option<usize>,
}

/// A result in the memory.
pub(super) struct StoredResult {
    pub(super) address: i32,
    /// Address of a string in it that should be the function's first argument.
    pub(super) name_at: Option<i32>,
}

impl<'a> Results<'a> {
    pub(super) fn new(resolve: &'a Resolve, world: WorldId) -> Result<Self, super::Cause> {
        let mut sizes = SizeAlign::default();
        sizes.fill(resolve, world)?;
        Ok(Self { resolve, sizes, data: Vec::new(), message: [0; 2], name_at: None })
    }

    /// Makes the following errors name this import.
    pub(super) fn deny(&mut self, import: &str) {
        let message = format!("{:?} is not permitted", import.split('@').next().unwrap_or(import));
        self.message = [self.data.len(), message.len()];
        self.data.extend(message.bytes());
    }

    /// Adds the value of this type that means "nothing" or "denied", if it has one.
    pub(super) fn add(&mut self, result: Type) -> Option<StoredResult> {
        let size = Some(self.sizes.size(&result).size_wasm32()).filter(|size| *size <= MAX_RESULT_SIZE)?;
        let address = self.data.len().next_multiple_of(ALIGNMENT);
        self.data.resize(address + size, 0);
        self.name_at = None;

        match definition(self.resolve, result)? {
            TypeDefKind::List(_) | TypeDefKind::Option(_) => {}
            TypeDefKind::Result(result) => self.write_case(address, Int::U8, &[result.ok, result.err], 1)?,
            _ => return None,
        }
        let name_at = self.name_at.and_then(|address| address.try_into().ok());
        Some(StoredResult { address: address.try_into().ok()?, name_at })
    }

    /// Returns the content, whose end is aligned for any type.
    pub(super) fn finish(mut self) -> Vec<u8> {
        self.data.resize(self.data.len().next_multiple_of(ALIGNMENT), 0);
        self.data
    }

    /// Writes an error, or a part of one, over zeros. Returns `None` if it needs a handle.
    fn write(&mut self, at: usize, ty: Type) -> Option<()> {
        match ty {
            Type::String => {
                let [address, length] = self.message;
                self.write_number(at, 4, address);
                self.write_number(at + 4, 4, length);
                Some(())
            }
            Type::Id(id) => self.write_defined(at, &self.resolve.types[id].kind),
            Type::ErrorContext => None,
            _ => Some(()),
        }
    }

    fn write_defined(&mut self, at: usize, kind: &TypeDefKind) -> Option<()> {
        match kind {
            TypeDefKind::Type(original) => self.write(at, *original),
            TypeDefKind::Option(Type::String) => self.write_case(at, Int::U8, &[None, Some(Type::String)], 1),
            TypeDefKind::Option(_) | TypeDefKind::List(_) | TypeDefKind::Flags(_) => Some(()),
            TypeDefKind::Record(record) => {
                let fields = self.sizes.field_offsets(record.fields.iter().map(|field| &field.ty));
                fields.into_iter().try_for_each(|(offset, ty)| self.write(at + offset.size_wasm32(), *ty))
            }
            TypeDefKind::Enum(cases) => {
                let names: Vec<_> = cases.cases.iter().map(|case| case.name.as_str()).collect();
                self.write_case(at, cases.tag(), &vec![None; names.len()], preferred_case(&names)?)
            }
            TypeDefKind::Variant(variant) => {
                let (names, payloads): (Vec<_>, Vec<_>) =
                    variant.cases.iter().map(|case| (case.name.as_str(), case.ty)).unzip();
                let case = preferred_case(&names)?;
                if names[case] == UNDEFINED && payloads[case] == Some(Type::String) {
                    self.name_at = Some(at + self.payload_offset(variant.tag(), &payloads));
                }
                self.write_case(at, variant.tag(), &payloads, case)
            }
            _ => None,
        }
    }

    fn write_case(&mut self, at: usize, tag: Int, payloads: &[Option<Type>], case: usize) -> Option<()> {
        let width = match tag {
            Int::U8 => 1,
            Int::U16 => 2,
            Int::U32 | Int::U64 => 4,
        };
        self.write_number(at, width, case);
        payloads[case].map_or(Some(()), |payload| self.write(at + self.payload_offset(tag, payloads), payload))
    }

    fn payload_offset(&self, tag: Int, payloads: &[Option<Type>]) -> usize {
        self.sizes.payload_offset(tag, payloads.iter().map(Option::as_ref)).size_wasm32()
    }

    fn write_number(&mut self, at: usize, width: usize, number: usize) {
        self.data[at..at + width].copy_from_slice(&number.to_le_bytes()[..width]);
    }
}

/// Returns the index of the case that reports a denial. By convention, the last one is the most general.
fn preferred_case(names: &[&str]) -> Option<usize> {
    let preferred = PREFERRED_CASES.iter().find_map(|preferred| names.iter().position(|name| name == preferred));
    preferred.or(names.len().checked_sub(1))
}

/// Returns the definition of a type that is not primitive, behind any aliases.
pub(super) fn definition(resolve: &Resolve, ty: Type) -> Option<&TypeDefKind> {
    let Type::Id(id) = ty else { return None };
    match &resolve.types[id].kind {
        TypeDefKind::Type(original) => definition(resolve, *original),
        kind => Some(kind),
    }
}

//! The places in memory at which the canonical ABI stores the handles of a value.

use wasmparser::PrimitiveValType;
use wasmparser::component_types::{ComponentDefinedType, ComponentValType, ResourceId};
use wasmparser::types::TypesRef;

/// The size and alignment of a type in bytes, and the places of its owned handles.
#[derive(Debug)]
pub(super) struct Layout {
    size: u32,
    alignment: u32,
    pub(super) places: Vec<HandleLocation>,
}

/// A part of a value that can have handles, and its offset.
#[derive(Debug)]
pub(super) struct HandleLocation {
    pub(super) offset: u32,
    pub(super) contents: Contents,
}

#[derive(Debug)]
pub(super) enum Contents {
    Handle(ResourceId),
    /// A discriminant with this many bytes. If it has the value `case`, there are further places, relative to it.
    Case {
        bytes: u32,
        case: u32,
        places: Vec<HandleLocation>,
    },
    /// The address and length of a list whose elements have this size and these places.
    List {
        stride: u32,
        places: Vec<HandleLocation>,
    },
}

impl Layout {
    /// Returns the layout of a type. Handles in maps and in lists of a fixed length are left out.
    pub(super) fn of(ty: ComponentValType, types: TypesRef<'_>) -> Self {
        use ComponentDefinedType as Type;

        let id = match ty {
            ComponentValType::Primitive(primitive) => return Self::of_primitive(primitive),
            ComponentValType::Type(id) => id,
        };
        let of = |ty: &ComponentValType| Self::of(*ty, types);
        match &types[id] {
            Type::Primitive(primitive) => Self::of_primitive(*primitive),
            Type::Record(record) => Self::of_fields(record.fields.values().map(of)),
            Type::Tuple(tuple) => Self::of_fields(tuple.types.iter().map(of)),
            Type::Variant(variant) => Self::of_cases(variant.cases.values().map(|case| case.ty.as_ref().map(of))),
            Type::Option { ty, .. } => Self::of_cases([None, Some(of(ty))].into_iter()),
            Type::Result { ok, err, .. } => Self::of_cases([ok, err].map(|ty| ty.as_ref().map(of)).into_iter()),
            Type::Enum(cases) => Self::of_cases(cases.iter().map(|_| None)),
            Type::Flags(flags) => Self::scalar(super::count(flags.len()).div_ceil(8).next_power_of_two()),
            Type::List { element, .. } => {
                let Self { size: stride, places, .. } = of(element);
                Self::slice().with((!places.is_empty()).then_some(Contents::List { stride, places }))
            }
            Type::Map { .. } => Self::slice(),
            Type::FixedLengthList { element, length, .. } => {
                let element = of(element);
                Self { size: element.size.saturating_mul(*length), places: Vec::new(), ..element }
            }
            Type::Own(resource) => Self::scalar(4).with(Some(Contents::Handle(resource.resource()))),
            Type::Borrow(_) | Type::Future { .. } | Type::Stream { .. } => Self::scalar(4),
        }
    }

    fn of_primitive(ty: PrimitiveValType) -> Self {
        use PrimitiveValType as Type;

        match ty {
            Type::Bool | Type::S8 | Type::U8 => Self::scalar(1),
            Type::S16 | Type::U16 => Self::scalar(2),
            Type::S32 | Type::U32 | Type::F32 | Type::Char | Type::ErrorContext => Self::scalar(4),
            Type::S64 | Type::U64 | Type::F64 => Self::scalar(8),
            Type::String => Self::slice(),
        }
    }

    fn scalar(size: u32) -> Self {
        Self { size, alignment: size, places: Vec::new() }
    }

    fn slice() -> Self {
        Self { size: 8, ..Self::scalar(4) }
    }

    fn with(self, contents: Option<Contents>) -> Self {
        Self { places: contents.into_iter().map(|contents| HandleLocation { offset: 0, contents }).collect(), ..self }
    }

    fn places_at(self, start: u32) -> impl Iterator<Item = HandleLocation> {
        self.places.into_iter().map(move |place| HandleLocation { offset: start + place.offset, ..place })
    }

    fn of_fields(fields: impl Iterator<Item = Self>) -> Self {
        let mut record = Self { size: 0, ..Self::scalar(1) };
        for field in fields {
            let start = record.size.next_multiple_of(field.alignment);
            record.size = start + field.size;
            record.alignment = record.alignment.max(field.alignment);
            record.places.extend(field.places_at(start));
        }
        Self { size: record.size.next_multiple_of(record.alignment), ..record }
    }

    fn of_cases(cases: impl Iterator<Item = Option<Self>>) -> Self {
        let cases: Vec<_> = cases.collect();
        let bytes = match cases.len() {
            ..=0x100 => 1,
            0x101..=0x1_0000 => 2,
            _ => 4,
        };
        let alignment = cases.iter().flatten().map(|case| case.alignment).fold(bytes, u32::max);
        let size = cases.iter().flatten().map(|case| case.size).max().unwrap_or_default();

        let with_handles = (0..).zip(cases).filter_map(|(case, payload)| {
            let places: Vec<_> = payload?.places_at(alignment).collect();
            (!places.is_empty())
                .then_some(HandleLocation { offset: 0, contents: Contents::Case { bytes, case, places } })
        });
        Self { size: (alignment + size).next_multiple_of(alignment), alignment, places: with_handles.collect() }
    }
}

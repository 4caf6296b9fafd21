//! Finds imported interfaces that have only types. They link without a host.

use wasmparser::{
    ComponentAlias, ComponentExternalKind, ComponentOuterAliasKind, ComponentType, ComponentTypeRef,
    InstanceTypeDeclaration, Payload, TypeBounds,
};

/// The type index space of a component: for each type, whether it is an interface that has only types.
#[derive(Debug, Default)]
pub(crate) struct TypeIndex(Vec<bool>);

impl TypeIndex {
    pub(super) fn is_type_only(&self, index: u32) -> bool {
        self.0.get(index as usize).is_some_and(|is_type_only| *is_type_only)
    }

    /// Adds the types that a section of the component introduces.
    pub(crate) fn add(&mut self, payload: &Payload<'_>) -> wasmparser::Result<()> {
        match payload {
            Payload::ComponentTypeSection(section) => {
                for definition in section.clone() {
                    self.0.push(matches!(definition?, ComponentType::Instance(members) if has_only_types(&members)));
                }
            }
            Payload::ComponentAliasSection(section) => {
                for alias in section.clone() {
                    self.add_if(matches!(
                        alias?,
                        ComponentAlias::InstanceExport { kind: ComponentExternalKind::Type, .. }
                            | ComponentAlias::Outer { kind: ComponentOuterAliasKind::Type, .. }
                    ));
                }
            }
            Payload::ComponentImportSection(section) => {
                for import in section.clone() {
                    self.add_if(matches!(import?.ty, ComponentTypeRef::Type(_)));
                }
            }
            Payload::ComponentExportSection(section) => {
                for export in section.clone() {
                    self.add_if(export?.kind == ComponentExternalKind::Type);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn add_if(&mut self, is_type: bool) {
        if is_type {
            self.0.push(false);
        }
    }
}

/// Whether an interface exports types and nothing else. A new resource type needs a host; another interface's does not.
fn has_only_types(members: &[InstanceTypeDeclaration<'_>]) -> bool {
    let exports = members.iter().filter_map(|member| match member {
        InstanceTypeDeclaration::Export { ty, .. } => Some(ty),
        _ => None,
    });
    let mut exports = exports.peekable();
    exports.peek().is_some() && exports.all(|export| matches!(export, ComponentTypeRef::Type(TypeBounds::Eq(_))))
}

//! Calls of the functions that restore the globals and the handle tables of an instance.
//!
//! A guest sees the numbers of its handles, which a table takes from its list of free slots. A table behaves like a new
//! one if all its slots are free, and listed in ascending order. To sort them, the added function must know how many
//! there are. Wasmtime tells that only by refusing another handle once all tables of a store together reach a limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use wasmtime::Store;
use wasmtime::component::{Instance, Resource, ResourceAny, TypedFunc};

use super::RewindError;
use super::instrument::Export;

/// Maximum number of slots of a table that can be restored. Each is a bit of a 64-bit number.
const MAX_SLOTS: u32 = 63;

/// Slots that are added to those that a guest has used. Its handles cannot be told from free slots once it uses the last.
const SPARE_SLOTS: u32 = 3;

/// Maximum number of handles that the host takes from one instance. They stay in its store.
const MAX_HOST_SLOTS: usize = 4096;

/// The number of slots that the handle tables of a component's instances need, as far as that is known.
#[derive(Clone, Debug, Default)]
pub struct HandleSlots(Arc<AtomicU32>);

type Take = TypedFunc<(u32,), (ResourceAny,)>;

/// The handle tables of a store: one for each part of its component, and that of the host.
pub(super) struct HandleTables {
    instance: Instance,
    /// The function of each part. The outermost one comes first.
    restore: Vec<TypedFunc<(u32,), (u64,)>>,
    type_of: Option<TypedFunc<(u32,), (u32,)>>,
    /// The functions that have been needed so far, by the number of their resource type.
    take: Vec<Option<Take>>,
    /// Slots of each part's table.
    slots: u32,
    host_slots: usize,
    /// Slots that count too, but that the guest cannot see: those of its tasks, and of the host's streams and futures.
    other_slots: usize,
    needed: HandleSlots,
    /// Maximum number of the guest's own handles.
    limit: usize,
}

impl HandleTables {
    /// Saves the globals of a new instance.
    pub(super) async fn save<T: Send>(
        store: &mut Store<T>,
        instance: Instance,
        needed: &HandleSlots,
    ) -> Result<Self, RewindError> {
        let type_of = instance.get_typed_func(&mut *store, Export::TypeOf.to_string()).ok();
        let (restore, take, needed, limit) = (Vec::new(), Vec::new(), needed.clone(), store.max_component_handles());
        let mut tables =
            Self { instance, restore, type_of, take, slots: 0, host_slots: 0, other_slots: 0, needed, limit };
        let used = fill_host_table(store).and_then(|_| tables.growth(store));
        store.set_max_component_handles(limit + tables.host_slots);
        let used = used.ok_or(RewindError::ImpureStart)?;

        while let Some(save) = instance.get_func(&mut *store, Export::Save(tables.restore.len()).to_string()) {
            let save = save.typed::<(u32,), (bool,)>(&*store).map_err(RewindError::Call)?;
            let (is_pure,) = save.call_async(&mut *store, (used,)).await.map_err(RewindError::Call)?;
            if !is_pure {
                return Err(RewindError::ImpureStart);
            }
            let name = Export::Restore(tables.restore.len()).to_string();
            tables.restore.push(instance.get_typed_func(&mut *store, name).map_err(RewindError::Call)?);
        }
        if tables.restore.is_empty() { Err(RewindError::NoSnapshot) } else { Ok(tables) }
    }

    /// Restores the globals and the tables, and lets the store see the current sizes of its memories.
    pub(super) async fn restore<T: Send>(&mut self, store: &mut Store<T>) -> Result<(), RewindError> {
        let fillers = fill_host_table(store).ok_or(RewindError::Handles)?;
        let growth = self.growth(store).filter(|growth| self.slots + growth <= MAX_SLOTS);
        let growth = growth.filter(|_| self.host_slots < MAX_HOST_SLOTS).ok_or(RewindError::Handles)?;
        let is_larger = growth > 0 || self.slots == 0;
        if is_larger {
            let wanted = (self.slots + growth + SPARE_SLOTS).max(self.needed.0.load(Ordering::Relaxed));
            self.slots = wanted.min(MAX_SLOTS);
        }

        store.set_max_component_handles(usize::MAX);
        if let Err(error) = self.restore_parts(store).await {
            // The guest may have used the last slot.
            self.needed.0.fetch_max(self.slots + 1, Ordering::Relaxed);
            return Err(error);
        }
        if is_larger {
            self.other_slots += self.growth(store).ok_or(RewindError::Handles)? as usize;
        }
        for filler in fillers {
            filler.try_into_resource::<Self>(&mut *store).map_err(RewindError::Call)?;
        }
        store.set_max_component_handles(self.limit + self.host_slots);
        Ok(())
    }

    async fn restore_parts<T: Send>(&mut self, store: &mut Store<T>) -> Result<(), RewindError> {
        for part in 0..self.restore.len() {
            let (restore, slots) = (self.restore[part], self.slots);
            let (mut kept,) = restore.call_async(&mut *store, (slots,)).await.map_err(RewindError::Call)?;
            if kept != 0 && part == 0 {
                for handle in (1..=slots).filter(|handle| kept >> (handle - 1) & 1 == 1) {
                    self.take(store, handle).await?;
                }
                (kept,) = restore.call_async(&mut *store, (slots,)).await.map_err(RewindError::Call)?;
            }
            if kept != 0 {
                return Err(RewindError::Handles);
            }
        }
        Ok(())
    }

    /// Moves a handle from the outermost part to the host. If the recorded type is wrong, Wasmtime refuses that.
    async fn take<T: Send>(&mut self, store: &mut Store<T>, handle: u32) -> Result<(), RewindError> {
        let type_of = self.type_of.ok_or(RewindError::Handles)?;
        let (number,) = type_of.call_async(&mut *store, (handle,)).await.map_err(RewindError::Call)?;

        let index = number as usize;
        self.take.resize(self.take.len().max(index + 1), None);
        if self.take[index].is_none() {
            self.take[index] = self.instance.get_typed_func(&mut *store, Export::Take(number).to_string()).ok();
        }
        let take = self.take[index].ok_or(RewindError::Handles)?;
        take.call_async(&mut *store, (handle,)).await.map_err(RewindError::Call)?;
        self.host_slots += 1;
        Ok(())
    }

    /// Returns the number of slots that all tables together have gained; `None` if that is too large.
    /// The host's table must be full.
    fn growth<T>(&mut self, store: &mut Store<T>) -> Option<u32> {
        let known = self.restore.len() * self.slots as usize + self.host_slots + self.other_slots;
        let growth = (0..=MAX_SLOTS).find(|growth| add_handle(store, known + *growth as usize + 1).is_some())?;
        self.host_slots += 1;
        Some(growth)
    }
}

/// Adds a handle to the host's table, unless that has to grow and the store has `limit` slots.
fn add_handle<T>(store: &mut Store<T>, limit: usize) -> Option<ResourceAny> {
    store.set_max_component_handles(limit);
    ResourceAny::try_from_resource(Resource::<HandleTables>::new_own(0), store).ok()
}

/// Uses up the free slots of the host's table, so that each further handle adds a slot; `None` if there are too many.
fn fill_host_table<T>(store: &mut Store<T>) -> Option<Vec<ResourceAny>> {
    let fillers: Vec<_> = std::iter::from_fn(|| add_handle(store, 0)).take(MAX_SLOTS as usize).collect();
    (fillers.len() < MAX_SLOTS as usize).then_some(fillers)
}

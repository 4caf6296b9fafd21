//! Commands of `bireme` that do not belong to another subject.

mod ci;
mod ci_nodes;
mod configuration_check;
mod demo;
mod doctor;
mod kubeconfig;
mod mounted_disks;
mod objects;
mod up_failures;
mod workflows;

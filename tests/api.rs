//! Access to the API by users, pods and operators.

mod client_proxy;
mod external_ips;
mod in_cluster_access;
mod operator;
mod streams;
mod users;

//! Refuses packets to addresses of the node's range that no pod has. Without this they would leave the machine by its
//! default route: a client that still knows a removed pod would talk to a stranger.

use std::net::IpAddr;

use api::ip_range::IpRange;
use netlink_packet_route::route::{RouteMessage, RouteType};
use rtnetlink::{Handle, RouteMessageBuilder};

use super::error::NetworkError;
use super::links::errno;

/// Adds a route for each range that leads nowhere. The routes of pods are longer and win.
pub(crate) async fn refuse(handle: &Handle, ranges: &[IpRange]) -> Result<(), NetworkError> {
    for &range in ranges {
        let failed = NetworkError::netlink(format!("refuse unused addresses of {range}"));
        handle.route().replace(route(range)).execute().await.map_err(failed)?;
    }
    Ok(())
}

/// Removes the routes, if they exist.
pub(crate) async fn accept(handle: &Handle, ranges: &[IpRange]) -> Result<(), NetworkError> {
    for &range in ranges {
        match handle.route().del(route(range)).execute().await {
            Err(error) if errno(&error) != -libc::ESRCH => {
                return Err(NetworkError::netlink(format!("remove the route of {range}"))(error));
            }
            _ => {}
        }
    }
    Ok(())
}

fn route(range: IpRange) -> RouteMessage {
    let route = RouteMessageBuilder::<IpAddr>::new_static().destination_prefix(range.first(), range.prefix_length);
    route.kind(RouteType::Unreachable).build()
}

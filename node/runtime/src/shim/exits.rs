//! Handles the exits of containers and sessions, and notifies the connections that wait for them.

use nix::errno::Errno;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use runtime_contract::{ContainerId, Exit, LinuxUser};

use super::container::{Container, exit_code};
use super::server::{Shim, WaitingFor};
use super::stderr_log::log_message;
use crate::protocol::{FailureReason, Reply};

impl Shim<'_> {
    /// Reaps every process that has ended.
    pub(super) fn reap(&mut self) {
        loop {
            let status = match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
                Ok(WaitStatus::StillAlive) | Err(Errno::ECHILD) => return,
                Ok(status) => status,
                Err(error) => {
                    log_message(&format!("cannot wait for children: {error}"));
                    return;
                }
            };
            let Some(pid) = status.pid() else { continue };
            if self.sessions.contains_key(&pid) {
                let reply = Reply::ExecEnded { code: exit_code(status).0, output: String::new() };
                self.reply_to_waiting(&WaitingFor::Exec(pid), &reply);
                self.session_ended(pid);
                continue;
            }
            if let Some(worker) = self.shared.take_if(|worker| worker.pid == pid) {
                self.handle_guest_events(worker.finish(status));
                continue;
            }
            let id = self.containers.iter().find(|(_, container)| container.pid == pid).map(|(id, _)| id.clone());
            if let Some(container) = id.and_then(|id| self.containers.remove(&id)) {
                self.finish(container, status);
            }
        }
    }

    fn finish(&mut self, mut container: Container, status: WaitStatus) {
        // A short command can end before the worker's message that it runs was read.
        let messages = container.read_worker_messages();
        let user = container.user.clone();
        let (id, exit) = container.finish(status);
        self.pass_on_messages(&id, messages);
        self.exec_defaults.remove(&id);
        self.notify_exit(id, exit, user);
    }

    /// Replies to all connections that waited for a container that has ended.
    pub(super) fn notify_exit(&mut self, id: ContainerId, exit: Exit, user: Option<LinuxUser>) {
        let all_waiting = self.connections.values().map(|(_, waiting)| waiting);
        let waiting_for_it = all_waiting.filter(|waiting| match waiting {
            WaitingFor::Call(container, _) | WaitingFor::Metrics(container) => *container == id,
            _ => false,
        });
        for waiting in waiting_for_it.cloned().collect::<Vec<_>>() {
            let message = format!("container {} ended before it replied", id.0);
            self.reply_to_waiting(&waiting, &Reply::Failed { reason: FailureReason::NotFound, message });
        }
        if exit.started_at == 0 {
            let reply = Reply::Failed { reason: FailureReason::StartError, message: exit.message.clone() };
            self.reply_to_waiting(&WaitingFor::Started(id.clone()), &reply);
        }
        self.record_exit(id, exit, user);
    }

    pub(super) fn record_exit(&mut self, id: ContainerId, exit: Exit, user: Option<LinuxUser>) {
        let reply = Reply::Ended { container: id.clone(), exit, user: user.map(Box::new) };
        self.ended.insert(id.clone(), reply.clone());
        self.reply_to_waiting(&WaitingFor::Ended(id), &reply);
        self.reply_to_waiting(&WaitingFor::Watch, &reply);
    }
}

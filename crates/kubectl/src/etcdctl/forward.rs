//! Forwards a loopback port to the ready members, through the API server.
//!
//! Each connection selects its member again, so that a long command such as `watch` survives a rolling update.

use std::io;
use std::net::Ipv4Addr;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use tokio::net::{TcpListener, TcpStream};

use crate::connect::Cluster;
use crate::error::KubectlError;
use crate::logic::etcdctl::{ClientAccess, EtcdctlProblem};
use crate::output::eprint_line;

pub(super) struct PortForward<'a> {
    /// The URL for etcdctl.
    pub(super) endpoint: String,
    listener: TcpListener,
    cluster: &'a Cluster,
    /// Has no read timeout, because a watch can be idle for any time.
    pods: Api<Pod>,
    etcd_name: &'a str,
    access: &'a ClientAccess,
}

impl<'a> PortForward<'a> {
    /// Listens on a free port. Fails unless a member is ready.
    pub(super) async fn listen(
        cluster: &'a Cluster,
        etcd_name: &'a str,
        access: &'a ClientAccess,
    ) -> Result<Self, KubectlError> {
        access.select_pod(&cluster.list_pods(etcd_name).await?, 0)?;

        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
        let listener = listener.map_err(|error| listener_failed(&error))?;
        let address = listener
            .local_addr()
            .map_err(|error| listener_failed(&error))?;
        Ok(Self {
            endpoint: format!("{}://{address}", access.scheme()),
            listener,
            cluster,
            pods: Api::namespaced(cluster.direct().await?, &cluster.namespace),
            etcd_name,
            access,
        })
    }

    /// Forwards connections until the listener fails. A failed connection is only a warning, because etcdctl retries.
    pub(super) async fn serve(&self) -> EtcdctlProblem {
        let mut connections = FuturesUnordered::new();
        let mut accepted = 0;
        loop {
            tokio::select! {
                client = self.listener.accept() => match client {
                    Ok((client, _)) => {
                        connections.push(self.relay(client, accepted));
                        accepted += 1;
                    }
                    Err(error) => return listener_failed(&error),
                },
                Some(result) = connections.next() => {
                    if let Err(error) = result {
                        eprint_line(format_args!("warning: {error}"));
                    }
                }
            }
        }
    }

    async fn relay(&self, mut client: TcpStream, connection: usize) -> Result<(), KubectlError> {
        let pods = self.cluster.list_pods(self.etcd_name).await?;
        let pod = self.access.select_pod(&pods, connection)?;

        let port = self.access.port;
        let ports = [port];
        let request = self.pods.portforward(&pod, &ports);
        let mut forwarder = self
            .cluster
            .request("forward a port to the member", request)
            .await?;
        let (Some(mut member), Some(failure)) =
            (forwarder.take_stream(port), forwarder.take_error(port))
        else {
            return Ok(());
        };

        // Nagle's algorithm would delay gRPC's small frames.
        let _ = client.set_nodelay(true);
        tokio::select! {
            biased;
            Some(cause) = failure => eprint_line(format_args!("warning: the port-forward to pod {pod} failed: {cause}")),
            // etcdctl reports a broken connection itself, if that affects its command.
            _ = tokio::io::copy_bidirectional(&mut client, &mut member) => {}
        }
        Ok(())
    }
}

fn listener_failed(error: &io::Error) -> EtcdctlProblem {
    EtcdctlProblem::LocalSetupFailed {
        what: "listen on 127.0.0.1",
        cause: error.to_string(),
    }
}

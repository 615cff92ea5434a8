// The settings of the cluster and of each node.

import type { JSX } from "preact";
import { call, useQuery } from "../api";
import { useSession } from "../session";
import { Header, Tabs } from "../ui/basics";
import { type Owner, Settings } from "./settings/table";

export function SettingsPage({ tab }: { tab: string }): JSX.Element {
  const session = useSession();
  const node = tab.startsWith("node-") ? tab.slice("node-".length) : undefined;
  const query = useQuery("GET /settings", 10_000, { node });
  const owner: Owner = {
    source: node ? "broker" : "cluster",
    label: node ? "this node" : "cluster",
    needs: "configure_nodes",
    preview: (body) => call("POST /settings/preview", { node, body }),
    alter: (body) => call("PATCH /settings", { node, body }),
  };
  const tabs = Object.fromEntries(session.nodes.map((id) => [`node-${id}`, `Node ${id}`]));
  const about = node
    ? "A node's own value overrides the cluster's, and that overrides its configuration."
    : `The settings that can be changed for all nodes. Where the cluster sets none, the value is that of node ${session.node}.`;
  return (
    <>
      <Header title="Settings" about={about} />
      <Tabs base={["settings"]} tabs={{ cluster: "Cluster", ...tabs }} current={tab} />
      <Settings key={tab} owner={owner} query={query} />
    </>
  );
}

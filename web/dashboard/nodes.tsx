/** The cluster's nodes and the health of their replicas. */
import React from 'react';

import { plural } from '../common/format';
import type { Action } from './action';
import { type Node, request, usePoll } from './api';
import { Badge, Card, Table } from './components';

const POLL_MS = 3000;

const drainPath = (node: Node) => `nodes/${encodeURIComponent(node.name)}/drain`;

function drainAction(node: Node): Action {
  const on = !node.load?.draining;
  return {
    verb: on ? 'Drain' : 'Resume',
    subject: node.name,
    effect: on ? 'Its kernels migrate to other nodes, and no new kernel starts on it.' : 'It accepts kernels again.',
    run: () => request('POST', drainPath(node), { on })
  };
}

function DrainBlockers({ node }: { node: Node }): JSX.Element {
  const { value, error } = usePoll<{ kernels: Record<'id' | 'path' | 'reason', string>[] }>(drainPath(node), POLL_MS);
  return <>{error ?? value?.kernels.map(({ id, path, reason }) => reason && <div key={id}>{path || id}: {reason}</div>)}</>;
}

function NodeState({ node }: { node: Node }): JSX.Element {
  if (!node.up) return <Badge tone="bad">down</Badge>;
  if (!node.load?.draining) return <Badge tone="good">up</Badge>;
  return <Badge tone="warning">{node.load.kernels ? 'draining' : 'drained'}</Badge>;
}

function ReplicaHealth({ node, nodes }: { node: Node; nodes: Node[] }): JSX.Element {
  const lacking = node.load?.under_replicated;
  if (!node.up || lacking === undefined) return <Badge tone="neutral">unknown</Badge>;
  if (!nodes.some(other => other !== node && other.up)) return <Badge tone="bad">no peer for replicas</Badge>;
  return lacking ? <Badge tone="bad">{plural(lacking, 'kernel')} under-replicated</Badge> : <Badge tone="good">healthy</Badge>;
}

export function Nodes({ nodes, onAction }: { nodes: Node[]; onAction(action: Action): void }): JSX.Element {
  if (!nodes.length) return <Card title="Nodes"><p className="note">One machine. Saved state is not replicated.</p></Card>;
  return (
    <Card title="Nodes">
      <Table columns={['Node', 'State', 'Kernels', 'Replicas', 'Problems', 'Actions']}>
        {nodes.map(node => (
          <tr key={node.name}>
            <td>{node.name}</td>
            <td><NodeState node={node} /></td>
            <td>{node.up && node.load?.kernels}</td>
            <td><ReplicaHealth node={node} nodes={nodes} /></td>
            <td className="wrap">{node.reason}{node.up && node.load?.draining ? <DrainBlockers node={node} /> : null}</td>
            <td className="actions">
              {node.up && <button onClick={() => onAction(drainAction(node))}>{drainAction(node).verb}</button>}
            </td>
          </tr>
        ))}
      </Table>
    </Card>
  );
}

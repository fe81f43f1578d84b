/** The GPU memory of each kernel and job, and where that memory is. */
import React from 'react';

import type { Tenant } from '../common/api';
import { formatBytes } from '../common/format';
import { hasMockDriver, type Host, type Kernel } from './api';
import { Badge, Card, Table } from './components';
import type { HolderNamer } from './holders';
import { LastOutput } from './last-output';

const MAX_ROWS = 100;
const MAX_ROWS_WITH_OUTPUT = 5; // each one polls

interface Props {
  hosts: Host[];
  kernels: Kernel[];
  nameHolder: HolderNamer;
}

function Residency({ state, running }: Tenant): JSX.Element {
  if (state === 'paused') return <Badge tone="warning">paused</Badge>;
  if (state === 'swapped') return <Badge tone="neutral">on the host</Badge>;
  return running ? <Badge tone="active">resident, running</Badge> : <Badge tone="good">resident, idle</Badge>;
}

function nameGpus({ node, devices = [] }: Host, ids: string[]): string {
  const names = devices.flatMap((device, index) => (ids.includes(device.id) ? [`GPU ${device.index ?? index}`] : []));
  return `${node ? `${node} ` : ''}${names.join(', ')}`;
}

export function Tenants({ hosts, kernels, nameHolder }: Props): JSX.Element | null {
  const rows = hosts.flatMap(host => (host.tenants ?? []).map(tenant => ({ tenant, gpus: nameGpus(host, tenant.devices) })))
    .sort((a, b) => b.tenant.memory - a.tenant.memory);
  if (!rows.length) return null;
  // On a mock, the notebooks' own output is what shows that their data has survived.
  const showsOutput = rows.length <= MAX_ROWS_WITH_OUTPUT && hosts.some(hasMockDriver);
  const isLocal = (id?: string) => kernels.some(kernel => kernel.id === id && kernel.node === null);
  return (
    <Card title="GPU memory" tools={rows.length > MAX_ROWS && <small>the largest {MAX_ROWS} of {rows.length}</small>}>
      <Table columns={['Used by', 'GPU', 'Memory', 'State', ...(showsOutput ? ['Last output'] : [])]}>
        {rows.slice(0, MAX_ROWS).map(({ tenant, gpus }, index) => (
          <tr key={index}>
            <td className="wrap">{nameHolder(tenant)}</td>
            <td>{gpus}</td>
            <td>{formatBytes(tenant.memory)}</td>
            <td>
              <Residency {...tenant} /> {!tenant.checkpointable && <Badge tone="warning">cannot be checkpointed</Badge>}
            </td>
            {showsOutput && (
              <td className="wrap output">{isLocal(tenant.kernel) && <LastOutput key={tenant.kernel} kernel={tenant.kernel ?? ''} />}</td>
            )}
          </tr>
        ))}
      </Table>
      <p className="note">
        <i>Resident</i> memory is on the GPU. When others need the space, it gives way. It then waits <i>on the host</i>, and returns at its next use.
      </p>
    </Card>
  );
}

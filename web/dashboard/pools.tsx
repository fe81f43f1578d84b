/** The devices of each host's composable pool. */
import React from 'react';

import { formatDuration } from '../common/format';
import type { Host, PoolDevice } from './api';
import { Badge, Card, Problem, Table, type Tone } from './components';

const TONES: Record<string, Tone> = {
  free: 'good', attached: 'active', attaching: 'warning', releasing: 'warning', unknown: 'bad'
};

function DeviceRow({ device, now }: { device: PoolDevice; now: number }): JSX.Element {
  return (
    <tr>
      <td>{device.id}{device.owner && <div className="note">contributed by {device.owner}</div>}</td>
      <td>{device.kind === 'gpu' ? 'GPU' : 'NVMe'} {device.model}</td>
      <td>{device.switch}</td>
      <td className="wrap">
        <Badge tone={TONES[device.state] ?? 'neutral'}>{device.state}</Badge>
        {device.note && <div className="note">{device.note}</div>}
      </td>
      <td className="wrap">{device.composition}</td>
      <td>{device.user}</td>
      <td>{device.expires && formatDuration(Math.max(0, Date.parse(device.expires) / 1000 - now))}</td>
    </tr>
  );
}

export function Pools({ hosts, now }: { hosts: Host[]; now: number }): JSX.Element {
  return (
    <>
      {hosts.map(({ node, pool }) => pool && (
        <Card key={node} title={hosts.length > 1 ? `Pool of ${node}` : 'Pool'} tools={
          <small>
            {pool.simulated && 'Simulated, '}
            {pool.devices.filter(device => device.state === 'free').length} of {pool.devices.length} free
          </small>
        }>
          {pool.faults.map(fault => <Problem key={fault}>{fault}</Problem>)}
          <Table columns={['Device', 'Model', 'Switch', 'State', 'Composition', 'User', 'Expires in']}>
            {pool.devices.map(device => <DeviceRow key={device.id} device={device} now={now} />)}
          </Table>
        </Card>
      ))}
    </>
  );
}

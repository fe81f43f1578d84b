/** GPU time, energy and carbon, compared with reserving a GPU for each kernel. */
import React, { useState } from 'react';

import { type Usage, usePoll } from './api';
import { Card, Choice, Problem } from './components';

const POLL_MS = 30_000;
const PERIODS = { '24 h': 1, '7 days': 7, '30 days': 30 };

const format = (value: number) => value.toLocaleString('en', { maximumSignificantDigits: Math.abs(value) < 1 ? 2 : 3 });
const formatKilo = (value: number, unit: string) =>
  Math.abs(value) < 1000 ? `${format(value)} ${unit}` : `${format(value / 1000)} k${unit}`;

function Figure({ label, value, detail }: Record<'label' | 'value' | 'detail', string>): JSX.Element {
  return <div><dt>{label}</dt><dd><strong>{value}</strong><small>{detail}</small></dd></div>;
}

function Figures({ usage }: { usage: Usage }): JSX.Element {
  const { saved, reserved_device_hours: reserved, co2e_grams: grams } = usage;
  const share = reserved ? `${Math.round((100 * saved.device_hours) / reserved)}% of the reservation` : 'no GPU cell has ended';
  return (
    <>
      <dl className="figures">
        <Figure label="GPU-hours held" value={format(usage.device_hours)} detail={`${format(reserved)} if reserved`} />
        <Figure label="GPU-hours saved" value={format(saved.device_hours)} detail={share} />
        <Figure label="Energy saved (estimate)" value={formatKilo(1000 * saved.kwh, 'Wh')}
          detail={`${formatKilo(1000 * usage.kwh, 'Wh')} used`} />
        <Figure label="CO₂e saved (estimate)" value={saved.co2e_grams === null ? 'Unknown' : formatKilo(saved.co2e_grams, 'g')}
          detail={grams === null ? 'set --carbon, for example to DEU' : `${formatKilo(grams, 'g')} emitted`} />
      </dl>
      <p className="note">
        {usage.simulated && <b>Includes SIMULATED GPUs, which use no energy. </b>}
        A reservation keeps a kernel's GPUs from its first lease to its last. Estimates assume{' '}
        {format(usage.idle_gpu_watts)} W for each idle GPU that sharing makes unnecessary.
      </p>
    </>
  );
}

/** `node` names the node that answered, in a cluster. */
export function Savings({ node }: { node?: string }): JSX.Element {
  const [days, setDays] = useState(PERIODS['7 days']);
  const { value, error } = usePoll<Usage>(`savings?days=${days}`, POLL_MS);
  return (
    <Card title={`Savings against reservation${node ? ` on ${node}` : ''}`}
      tools={<Choice label="Period" options={PERIODS} value={days} onChange={setDays} />}>
      {error && <Problem>Cannot read the usage log: {error}.</Problem>}
      <div className="savings">{value && <Figures usage={value} />}</div>
    </Card>
  );
}

/** A run's state, progress, protection and verification, as the list and the run's dialog show them. */
import React from 'react';

import { formatLoss, type Loss } from '../../common/loss';
import { summarizeVerification } from '../../common/verification';
import { Badge, Problem, type Tone } from '../components';
import { isActive, type Run, type Stall } from './run';

const STATE_TONES: Record<string, Tone> = {
  running: 'active', finished: 'good', waiting: 'warning', interrupted: 'warning', stopped: 'warning', failed: 'bad', killed: 'bad'
};

export function State({ run }: { run: Run }): JSX.Element {
  if (run.stall) return <Badge tone="bad">stalled</Badge>;
  return <Badge tone={STATE_TONES[run.state] ?? 'neutral'}>{run.pausing ? 'pausing' : run.state}</Badge>;
}

export function LossValue({ loss }: { loss: Loss }): JSX.Element {
  return <span className={typeof loss.value === 'number' ? undefined : 'diverged'}>{formatLoss(loss.value)}</span>;
}

export function Protection({ run }: { run: Run }): JSX.Element | null {
  if (run.damaged) return <Badge tone="bad">damaged</Badge>;
  if (!isActive(run) && !run.unfinished) return null;
  const state = run.protection?.state;
  if (state === 'unprotected' || state === 'failed') {
    return <><Badge tone="bad">not protected</Badge><small className="line">{run.protection?.code}</small></>;
  }
  if (!run.unfinished) return <Badge tone="warning">no savepoint yet</Badge>;
  if (state === 'checked') return <Badge tone="good">protected</Badge>;
  return <Badge tone="neutral">saved, not checked</Badge>;
}

export function Continued({ run }: { run: Run }): JSX.Element | null {
  if (!run.verification) return null;
  const { tone, label } = summarizeVerification(run.verification);
  return <div title={run.verification.text}><Badge tone={tone}>continued: {label}</Badge></div>;
}

export function Stacks({ stall }: { stall: Stall }): JSX.Element {
  const duration = stall.seconds < 120 ? `${stall.seconds} s` : `${Math.floor(stall.seconds / 60)} min`;
  return (
    <section className="stacks">
      <Problem>It has made no progress for {duration}.</Problem>
      {stall.stacks.map(({ rank, lines }) => (
        <div key={rank}>
          {stall.stacks.length > 1 && <h3>Rank {rank}{rank === stall.lagging && ' (lags)'}</h3>}
          <pre>{lines.length ? lines.join('\n') : 'It does not answer.'}</pre>
        </div>
      ))}
    </section>
  );
}

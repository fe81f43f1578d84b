/** Shows the changes with which a cell would continue. The kernel makes the plan (docs/internals/formats.md). */
import type { KernelMessage } from '@jupyterlab/services';
import React from 'react';

import { plural } from '../../common/format';
import { message } from '../../common/messages';
import { withCode } from './quoted-code';

const MAX_ROWS = 200;
const URGENCY = ['refused', 'confirm', 'certain'] as const;

interface Change {
  name: string;
  verdict: (typeof URGENCY)[number];
  old: string;
  new: string;
  note: { text: string };
}

export interface Plan {
  outcome: 'continues' | 'needs-consent' | 'refused' | 'blocked' | 'impossible' | 'no-savepoint';
  changes: Change[];
  /** The removed and added lines, by cell. */
  edits?: Record<string, string[]>;
  /** Absent, like `place`, if the savepoint could not be compared. */
  id?: string;
  place?: string;
  reason?: { text: string };
  /** The number of changes that the kernel has left out. */
  omitted?: number;
}

export function planOf(reply: KernelMessage.IExecuteReplyMsg): Plan | undefined {
  return reply.metadata.reitos_plan as unknown as Plan | undefined;
}

function Row({ change }: { change: Change }): JSX.Element {
  return (
    <tr>
      <th scope="row"><code>{change.name}</code></th>
      <td className="reitos-PlanValues">
        {change.old && <><code>{change.old}</code> → </>}
        {(change.old || change.new) && <code><b>{change.new || '(none)'}</b></code>}
      </td>
      <td>{change.verdict === 'refused' && <b>Cannot be applied: </b>}{withCode(change.note.text)}</td>
    </tr>
  );
}

export function PlanView({ plan }: { plan: Plan }): JSX.Element {
  const { changes, place, reason } = plan;
  const shown = URGENCY.flatMap(verdict => changes.filter(change => change.verdict === verdict)).slice(0, MAX_ROWS);
  const omitted = (plan.omitted ?? 0) + changes.length - shown.length;
  return (
    <div className="reitos-Plan">
      {place && <p><b>{message(changes.length ? 'plan' : 'plan-empty', { place })}</b></p>}
      {changes.length > 0 && (
        <div className="reitos-PlanChanges" role="group" aria-label="Changes" tabIndex={0}>
          <table><tbody>{shown.map((change, index) => <Row key={index} change={change} />)}</tbody></table>
        </div>
      )}
      {omitted > 0 && <p>Not shown: {plural(omitted, 'more change')}.</p>}
      {Object.entries(plan.edits ?? {}).map(([name, lines]) => (
        <div key={name}>{message('plan-changed-lines', { name })}<pre>{lines.join('\n')}</pre></div>
      ))}
      {reason && <p>{withCode(reason.text)}</p>}
    </div>
  );
}

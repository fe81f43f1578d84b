/** The command that continues a run. The command itself shows the plan and decides; the page only writes it. */
import React, { useState } from 'react';

import { errorMessage } from '../../common/format';
import { message } from '../../common/messages';
import { formatPosition } from '../../common/savepoint-tree';
import { Problem } from '../components';
import { Code, Command } from './command';
import { isActive, type RunDetails, type Savepoint } from './run';
import { joinWords, splitWords } from './shell-words';

const MASK = '********'; // as in state/process/secret_values.py

export interface SavepointProps {
  run: RunDetails;
  /** The one that the user has chosen. Without it, the commands use the run's current one. */
  savepoint?: Savepoint;
  hasTerminals: boolean;
}

export function fromOption(savepoint?: Savepoint): string[] {
  return savepoint ? ['--from', String(savepoint.version)] : [];
}

/** Returns the end of the command, which is empty for the recorded arguments, or else what is wrong with `text`. */
function readArguments(run: RunDetails, text: string, isEdited: boolean): { words: string[]; problem?: string } {
  try {
    const words = splitWords(text);
    if (run.invocation?.masked) {
      if (words.some(word => word.includes(MASK))) return { words, problem: message('arguments-masked') };
    } else if (!isEdited) {
      return { words: [] };
    }
    return { words: ['--', ...words] };
  } catch (error) {
    return { words: [], problem: errorMessage(error) };
  }
}

function ContinueCommand({ run, savepoint, hasTerminals }: SavepointProps): JSX.Element {
  const [edited, setEdited] = useState<string>();
  const [accepted, setAccepted] = useState<string>();
  const text = edited ?? joinWords(run.arguments ?? []);
  const { words, problem } = readArguments(run, text, edited !== undefined);
  // The user's consent does not extend to another savepoint, to other arguments, or to a second start.
  const choice = JSON.stringify([savepoint?.version, edited]);
  const applies = accepted === choice;
  const command = [...run.cli, 'runs', 'continue', run.id, ...fromOption(savepoint), ...(applies ? ['--apply'] : []), ...words];
  return (
    <>
      {run.kind === 'script' && (
        <label className="field">
          Arguments
          <input value={text} spellCheck={false} autoCapitalize="off" onChange={event => setEdited(event.target.value)} />
        </label>
      )}
      <label className="option">
        <input type="checkbox" checked={applies} onChange={() => setAccepted(applies ? undefined : choice)} />
        Apply the changes <small>Without this, a run whose arguments, code or inputs have changed only prints its plan.</small>
      </label>
      {problem
        ? <Problem>{problem}</Problem>
        : <Command words={command} canRun={hasTerminals && !isActive(run)} onRun={() => setAccepted(undefined)} />}
    </>
  );
}

/** Explains how to continue a job of several tasks, which only its launcher can start. */
function RepeatLaunch({ run, savepoint }: SavepointProps): JSX.Element {
  return (
    <>
      <p className="note">This run has several tasks. Submit its job again, or repeat its {run.launcher} command, with:</p>
      <Code text={joinWords(['reitos', 'run', '--resume', ...fromOption(savepoint)])} />
    </>
  );
}

function Instructions(props: SavepointProps): JSX.Element {
  const { run, savepoint } = props;
  if (!savepoint && !run.unfinished) return <p className="note">Choose a savepoint to go back to.</p>;
  if (run.launcher) return <RepeatLaunch {...props} />;
  // A notebook that `reitos run` executes can continue from the command line, but cannot go back there.
  if (run.kind === 'script' || (run.invocation && !savepoint)) return <ContinueCommand {...props} />;
  return (
    <>
      <p className="note">Use the notebook's history panel, or run this in a cell:</p>
      <Code text={savepoint ? `%reitos continue ${savepoint.version}` : '%reitos continue'} />
    </>
  );
}

export function Continue(props: SavepointProps): JSX.Element {
  const { run, savepoint } = props;
  return (
    <section aria-label="Continue">
      <h3>Continue {savepoint && <>from version {savepoint.version} <small>{formatPosition(savepoint.position)}</small></>}</h3>
      {isActive(run) && <p className="note">This run is {run.state}. Pause it before you continue from a savepoint.</p>}
      <Instructions {...props} />
    </section>
  );
}

/** Whether the steps that a continued run has repeated match their first execution (docs/internals/formats.md). */

export interface Verification {
  state: string;
  /** One line, which may name the user's variables. It can be empty. */
  text: string;
  /** The difference was damage, so the run has stopped. */
  stopped: boolean;
}

interface Summary {
  tone: 'good' | 'active' | 'neutral' | 'warning' | 'bad';
  label: string;
}

const SUMMARIES: Record<string, Summary> = {
  verified: { tone: 'good', label: 'verified' },
  close: { tone: 'good', label: 'close' },
  pending: { tone: 'active', label: 'being compared' },
  differs: { tone: 'warning', label: 'differs' }
};

/** Returns a few words for the result, which follow "Continued:". */
export function summarizeVerification({ state, stopped }: Verification): Summary {
  const { tone, label } = SUMMARIES[state] ?? { tone: 'neutral', label: 'not verified' };
  return stopped ? { tone: 'bad', label: `${label}, stopped` } : { tone, label };
}

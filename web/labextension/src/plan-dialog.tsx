/** Asks about the plan in a dialog, for a savepoint that has no offer below its cell. */
import { Dialog, showDialog } from '@jupyterlab/apputils';
import type { NotebookPanel } from '@jupyterlab/notebook';
import React from 'react';

import type { Autosave } from './api';
import { type Answer, continueCell, Refusal } from './continue';
import { type Plan, PlanView } from './plan';

const APPLY = 'Apply and Continue';

async function ask(plan: Plan): Promise<Answer | undefined> {
  const buttons = [Dialog.cancelButton(), Dialog.okButton({ label: 'Continue as Saved' })];
  if (plan.outcome !== 'refused') buttons.push(Dialog.okButton({ label: APPLY }));
  const { button } = await showDialog({ title: 'Changes since the savepoint', body: <PlanView plan={plan} />, buttons });
  if (!button.accept) return undefined;
  return button.label === APPLY ? { option: '--apply', planId: plan.id } : { option: '--as-saved' };
}

export async function continueAsking(panel: NotebookPanel, autosave: Autosave, answer?: Answer): Promise<void> {
  try {
    await continueCell(panel, autosave, answer);
  } catch (error) {
    if (!(error instanceof Refusal) || !error.plan || error.plan.outcome === 'blocked') throw error;
    const next = await ask(error.plan);
    if (next) await continueAsking(panel, autosave, next);
  }
}

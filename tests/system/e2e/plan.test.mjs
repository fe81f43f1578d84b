import assert from 'node:assert/strict';
import { test } from 'node:test';

import { assertAccessible, press } from './interface.mjs';
import { CELLS, failAndRepair, settings } from './plan.mjs';
import { startDaemon } from './repairs.mjs';

const rateCell = rate => `import time\nlr = ${rate}\nrates, steps = [], 0`;
const TRAINING = `for step in range(10 ** 6):
    time.sleep(0.02); steps += 1
    if lr not in rates: rates.append(lr); print("rate", lr)
    if lr < 0.005: break`;

/** The user edits a setting without running its cell or saving the notebook, and clicks Continue. */
async function continueWithUnrunEdit(lab, offer, picture) {
  await lab.run(0, rateCell(0.05));
  await lab.run(1, TRAINING);
  await lab.output(1, 'rate 0.05').waitFor();
  await lab.page.locator('[data-command="reitos:pause"]').click();
  await offer.getByText('was paused').waitFor();
  await lab.edit(0, rateCell(0.01));
  await press(offer, 'Continue');
  await lab.output(1, 'rate 0.01').waitFor();
  // Unlike the text of an output, innerText lacks what is folded away.
  assert.match(await lab.cell(1).locator('.reitos-Notice').first().innerText(), /lr +0\.05 -> 0\.01/);
  await picture('unrun edit');
}

/** The plan has the setting, the edited lines as plain text, and the variables that a repeated cell has reset. */
async function showChangedLines(lab, offer, picture) {
  await lab.execute('notebook:interrupt-kernel');
  await offer.getByText('interrupted').waitFor();
  await lab.run(0, rateCell(0.001));
  const added = `print("<img src=x>", "${'wide '.repeat(33)}")`;
  await lab.edit(1, `${TRAINING}\n${added}`);
  await press(offer, 'Show Plan');
  await offer.getByRole('row', { name: /lr 0\.01 → 0\.001/ }).waitFor();
  await offer.getByRole('row', { name: /^rates / }).waitFor();
  await offer.getByRole('row', { name: /^steps A cell that ran again has reset/ }).waitFor();
  const edits = offer.locator('.reitos-Plan pre');
  assert.deepEqual(await edits.allTextContents(), ['- lr = 0.01\n+ lr = 0.001', `+ ${added}`]);
  assert.ok(await edits.evaluateAll(all => all.every(each => each.scrollWidth <= each.clientWidth)));
  await assertAccessible(lab.page, '.reitos-Unfinished');
  await picture('changed lines');
  await press(offer, 'Apply and Continue');
  await lab.output(1, /lr +0\.01 -> 0\.001/).waitFor();
  await lab.output(1, 'rate 0.001').waitFor();
  assert.equal(await lab.cell(1).locator('.jp-OutputArea img').count(), 0);
}

test('plan: Run All continues with the plan that was shown, and a changed setting is named', async context => {
  await failAndRepair(context, await startDaemon(context, '--autosave-interval', '1'), CELLS, async (lab, offer, picture) => {
    await press(offer, 'Show Plan');
    await offer.getByText('without changes').waitFor();

    await lab.edit(0, settings(32, '<img src=x>'));
    await lab.execute('notebook:run-all-cells');
    await lab.dialog.getByText('Start Over').waitFor();
    await picture('run all');
    await press(lab.dialog, 'Continue');
    await offer.getByRole('row', { name: /loader\.size 64 → 32/ }).waitFor();
    await offer.getByRole('row', { name: '<img src=x>' }).waitFor();
    assert.equal(await offer.locator('img').count(), 0);
    await assertAccessible(lab.page, '.reitos-Unfinished');

    await lab.run(0, settings(16));
    await press(offer, 'Apply and Continue');
    await offer.getByRole('alert').getByText('The plan has changed').waitFor();
    await offer.getByRole('row', { name: /64 → 16/ }).waitFor();
    await picture('outdated');
    await press(offer, 'Apply and Continue');
    await lab.output(2, 'sizes [64, 64, 16, 16]').waitFor();
    await offer.waitFor({ state: 'detached' });

    await continueWithUnrunEdit(lab, offer, picture);
    await showChangedLines(lab, offer, picture);
  });
});

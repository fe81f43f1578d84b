// Run Stale Cells takes an overwritten value from the history, and does not repeat the cell that has built it.
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';

import { notebook, startBrowser, waitForKernel } from '../browser.mjs';
import { Daemon } from '../daemon.mjs';
import { dockPalette, Lab, press } from '../interface.mjs';

const CELLS = [
  'model = [0]',
  'import time; time.sleep(0.01); model[0] += 1; open("trainings", "a").write(".")',
  'model.append(2); print("model is", model)',
  ''
];
const daemon = new Daemon();
let browser;

before(async () => {
  writeFileSync(join(daemon.root, 'work.ipynb'), notebook(...CELLS));
  await daemon.start('--preload', '');
  await dockPalette(daemon);
  browser = await startBrowser(daemon, 'lab/tree/work.ipynb');
  await waitForKernel(browser.page);
});

after(async () => {
  await browser?.close();
  await daemon.stop();
});

test('an edit after the training returns to the version before that cell', async () => {
  const lab = new Lab(browser.page);
  await lab.execute('notebook:run-all-cells');
  await lab.output(2, 'model is [1, 2]').waitFor();
  await lab.edit(2, 'model.append(3); print("model is", model)');
  await lab.command('Run Stale Cells');
  await lab.dialog.getByText('all variables return to version 2').waitFor();
  await press(lab.dialog, 'Run Cells');
  await lab.output(2, 'model is [1, 3]').waitFor();
  await lab.toast('Ran 1 cell. No cell is stale.').waitFor();
  assert.equal(readFileSync(join(daemon.root, 'trainings'), 'utf8'), '.');
  assert.deepEqual([...browser.errors, ...browser.consoleErrors], []);
});

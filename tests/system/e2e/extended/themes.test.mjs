// Accessibility in light and dark themes, on realistic content. docs/images has two of the pictures.
import assert from 'node:assert/strict';
import { copyFileSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, afterEach, before, test } from 'node:test';

import { startBrowser, takePicture, waitForKernel } from '../browser.mjs';
import { Daemon, repo } from '../daemon.mjs';
import { assertAccessible, findRow, Lab, press } from '../interface.mjs';
import { blockUntil, startKernel } from '../kernel.mjs';

// Set to 4 for the picture in the manual, so that the leases fill a minute.
const LEASE_SECONDS = Number(process.env.LEASE_SECONDS ?? 0.1);
const daemon = new Daemon();
let browser;
let page;
let lab;

before(async () => {
  writeFileSync(join(daemon.root, 'tour.ipynb'), readFileSync(join(repo, 'examples/tour.ipynb'), 'utf8').replace('time.sleep(4)',
    'import autosave_cues as cues; cues.save_if(epoch == 25); cues.wait_until_durable()'));
  copyFileSync(join(repo, 'tests/lib/autosave_cues.py'), join(daemon.root, 'autosave_cues.py'));
  const extension = join(daemon.home, 'jupyter/labextensions/needs-server');
  mkdirSync(extension, { recursive: true });
  writeFileSync(join(extension, 'package.json'), JSON.stringify({ name: 'needs-server', version: '1.0.0', jupyterlab: {
    _build: { load: 'entry.js' }, discovery: { server: { managers: ['pip'], base: { name: 'server_half' } } } } }));
  writeFileSync(join(extension, 'entry.js'), "(window._JUPYTERLAB ??= {})['needs-server'] = { init() {} };");
  process.env.OPENBLAS_NUM_THREADS = '1';
  await daemon.start('--simulated-devices', '2', '--carbon', 'DEU', '--preload', '');
  browser = await startBrowser(daemon, 'lab/tree/tour.ipynb');
  page = browser.page;
  lab = new Lab(page);
});

afterEach(context => takePicture(page, context));

after(async () => {
  await browser?.close();
  await daemon.stop();
});

test('a disabled extension is announced', async () => {
  await press(lab.toast('needs-server'), 'Details');
  await lab.dialog.getByText('needs-server needs server_half').waitFor();
  await press(lab.dialog, 'Close');
});

test('the history of the tour in both themes', async () => {
  await page.setViewportSize({ width: 1280, height: 720 });
  await lab.indicator('Nothing to save').click();
  await lab.execute('application:toggle-left-area');
  await lab.cell(0).click(); // the dialog may have kept the notebook from becoming the current widget
  await waitForKernel(page);
  await lab.recoverFrom(() => lab.execute('notebook:run-all-cells'));
  await lab.run(7);
  await lab.version('import os, signal').first().waitFor();
  await lab.indicator(/^Saved v\d+$/).waitFor();
  for (const index of [8, 10, 11, 13, 14]) await lab.run(index);
  await lab.version('train(10)').nth(1).waitFor();
  await lab.version('train(30').click();
  await lab.details.getByRole('row', { name: /^model .* changed/ }).waitFor();
  await lab.cell(8).evaluate(cell => cell.scrollIntoView());
  await lab.output(14, 'epoch 40').waitFor();
  for (const theme of ['Light', 'Dark']) {
    await lab.execute('apputils:change-theme', { theme: `JupyterLab ${theme}` });
    await page.locator(`body[data-jp-theme-name="JupyterLab ${theme}"]`).waitFor({ state: 'attached' });
    await page.locator('#jupyterlab-splash').waitFor({ state: 'detached' });
    await takePicture(page, { name: `history ${theme.toLowerCase()}` });
    await assertAccessible(page, '.reitos-History', '.reitos-Status', '.reitos-table');
  }
  assert.deepEqual([...browser.errors, ...browser.consoleErrors], []);
});

test('a busy dashboard in both themes, and on a phone', async () => {
  await page.goto(`${daemon.url}reitos`);
  await press(page, '1 min');
  const kernels = await Promise.all(['resnet', 'fine-tune', 'sweep', 'evaluate'].map(name => startKernel(daemon, `${name}.ipynb`)));
  await Promise.all(kernels.map(async (kernel, i) => {
    for (let round = 0; round < 4; round++) {
      await kernel.run(`%%reitos gpu=1\nimport time; time.sleep(${LEASE_SECONDS * (0.5 + ((i + round) % 3) / 2)})`);
      await kernel.run(`time.sleep(${LEASE_SECONDS * 2})`);
    }
  }));
  const cells = kernels.slice(1).map(kernel => kernel.run(`%%reitos gpu=1\n${blockUntil('done')}`));
  await findRow(page, 'Queue', 'Waiting for').first().waitFor();
  await press(page.getByRole('group', { name: 'Period' }), '24 h');
  for (const [colorScheme, width] of [['light', 1280], ['dark', 1280], ['light', 390]]) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ width, height: 1170 });
    await page.waitForFunction(() => document.documentElement.scrollWidth <= innerWidth);
    await page.waitForResponse(/overview/);
    await assertAccessible(page, 'html');
    await takePicture(page, { name: `dashboard ${colorScheme} ${width}` });
  }
  writeFileSync(join(daemon.root, 'done'), '');
  await Promise.all(cells);
});

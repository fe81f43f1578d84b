// The extension and the dashboard under an unmodified Jupyter Server with a base URL.
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, afterEach, before, test } from 'node:test';

import { notebook, startBrowser, takePicture, waitForKernel } from '../browser.mjs';
import { until } from '../daemon.mjs';
import { dockPalette, findRow, Lab, press } from '../interface.mjs';
import { startFixture } from './python-fixture.mjs';

let fixture;
let server;
let browser;
let lab;

before(async () => {
  fixture = await startFixture('tests/e2e/extended/stock_lab.py');
  [server] = fixture.servers;
  writeFileSync(join(server.root, 'stock.ipynb'), notebook('x = 1', 'print("x is", x)', '').replace('python3', 'reitos-python3'));
  await dockPalette(server);
  browser = await startBrowser(server, 'lab/tree/stock.ipynb');
  lab = new Lab(browser.page);
  await lab.indicator('Nothing to save').waitFor();
  await waitForKernel(lab.page);
});

afterEach(context => takePicture(lab?.page, context));

after(async () => {
  await browser?.close();
  await fixture?.close();
});

test('stock server: status, tag, stale cells and checkout', async () => {
  await lab.run(0);
  await lab.run(1);
  await lab.indicator('Saved v2').waitFor();
  await lab.command('Tag Current Version');
  await lab.dialog.getByRole('textbox').fill('first');
  const tagged = lab.page.waitForResponse(/versions/);
  await press(lab.dialog, 'Tag');
  await tagged;
  await lab.edit(0, 'x = 2');
  await lab.command('Run Stale Cells');
  await lab.output(1, 'x is 2').waitFor();
  await lab.command('Show Version History');
  await lab.version('first').click();
  await press(lab.details, 'Check Out');
  await press(lab.dialog, 'Check Out');
  await lab.version(/current.*first/).waitFor();
});

test('stock server: recovery and recompute', async () => {
  await lab.run(2, 'g = (x + i for i in range(3))');
  await lab.indicator('except g').waitFor();
  process.kill((await server.api('GET', 'reitos/api/kernels')).kernels[0].pid, 'SIGKILL');
  await lab.toast('Not restored: g').waitFor();
  await lab.command('Recompute Missing Variables');
  await press(lab.dialog, 'Run Cells');
  await lab.version('%reitos recompute g').waitFor();
  await lab.run(2, 'print("next", next(g))');
  await lab.output(2, 'next 1').waitFor();
  await lab.command('Show Save Status');
  await lab.dialog.getByText('g is not saved').waitFor();
  await press(lab.dialog, 'Close');
});

test('stock server: a hold is released, and the dashboard stops the kernel', async () => {
  await lab.run(2, '%reitos hold 30m gpu=1');
  await lab.indicator('GPU held until').waitFor();
  await lab.command('Release Held Resources');
  await lab.indicator('GPU released').waitFor();
  assert.deepEqual([...browser.errors, ...browser.consoleErrors], []);
  const [dashboard] = await Promise.all([lab.page.waitForEvent('popup'), lab.command('Open Dashboard')]);
  await dashboard.locator('.legend li', { hasText: 'stock.ipynb' }).waitFor();
  await press(findRow(dashboard, 'Kernels', 'stock.ipynb'), 'Stop');
  await press(dashboard.getByRole('dialog'), 'Stop');
  await dashboard.getByText('0 kernels').waitFor();
  await until('Jupyter Server has no kernel', async () => !(await server.api('GET', 'api/kernels')).length, 60);
});

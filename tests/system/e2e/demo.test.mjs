// `make demo`, as a reader sees it in the terminal and the dashboard.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, afterEach, before, test } from 'node:test';

import { startBrowser, takePicture } from './browser.mjs';
import { repo, until } from './daemon.mjs';
import { startDemo } from './demo.mjs';
import { assertAccessible, findRow } from './interface.mjs';

const CORRUPT_RESTORES = `import sys, cuda_double
with open(sys.argv[1], 'r+b') as state:
    state.seek(cuda_double._Machine.corrupt_restore.offset)
    state.write(bytes([1]))`;

const user = mkdtempSync(join(tmpdir(), 'reitos-e2e-'));
let demo;
let browser;
let page;

before(async () => {
  mkdirSync(join(user, 'reitos'));
  writeFileSync(join(user, 'reitos/reitos.ini'), 'no server starts with this file');
  demo = await startDemo({ XDG_CONFIG_HOME: user, XDG_DATA_HOME: join(user, 'data'), REITOS_DATA: join(user, 'data'),
    REITOS_BROKER: join(user, 'broker.sock'), CUDA_VISIBLE_DEVICES: '' });
  browser = await startBrowser(demo, 'reitos');
  page = browser.page;
});

afterEach(context => takePicture(page, context));

after(async () => {
  await browser?.close();
  await demo?.stop();
  rmSync(user, { recursive: true });
});

test('the training steps aside and continues in a new process', async () => {
  await demo.waitFor(/train.ipynb +shows: /);
  await demo.waitFor(/Step \d+ in process (\d+):[^]*Step \d+ in process (?!\1:)\d+: all values are correct/);
  const steps = [...demo.output().matchAll(/Step (\d+) in/g)].map(match => Number(match[1]));
  assert.deepEqual(steps, steps.map((_, index) => 10 * (index + 1)));
});

test('the notebooks queue, are swapped out and get their values back', async () => {
  await Promise.all([
    findRow(page, 'Queue', '.ipynb').first().waitFor(),
    findRow(page, 'GPU memory', 'on the host').first().waitFor(),
    ...['small-1', 'small-2', 'large'].map(name =>
      findRow(page, 'GPU memory', new RegExp(`${name}.*values are correct after [1-9]`)).waitFor())
  ]);
  await demo.waitFor(/large.ipynb +is on the host[^]*large.ipynb +prints: All 12,582,912 values are correct/);
  assert.doesNotMatch(demo.output(), /FAILED/);
  await assertAccessible(page, 'html');
  assert.deepEqual([...browser.errors, ...browser.consoleErrors], []);
});

test('the terminal, the dashboard and the notebooks say that the GPU is a mock', async () => {
  assert.match(demo.output(), /MOCK GPU/);
  await page.getByText('Mock GPU.').waitFor();
  assert.match(readFileSync(join(demo.home, 'notebooks/mock-large.ipynb'), 'utf8'), /runs on a mock GPU/);
});

test('a notebook notices one bit that the driver flips', async () => {
  execFileSync(join(repo, 'build/venv/bin/python'), ['-c', CORRUPT_RESTORES, join(demo.home, 'cuda-double/state')],
    { cwd: join(repo, 'tests/lib') });
  await demo.waitFor(/FAILED: ValueError: 1 of [\d,]+ values on the GPU are wrong/);
});

test("Ctrl-C leaves no process or file, and the user's folders are unchanged", async () => {
  const isOfDemo = pid => {
    try {
      return readFileSync(`/proc/${pid}/cmdline`, 'utf8').includes(demo.home);
    } catch {
      return false; // it has exited, or is no process
    }
  };
  assert.ok(readdirSync('/proc').some(isOfDemo));
  assert.equal(await demo.stop(), 0, demo.output());
  await until('its processes to exit', () => !readdirSync('/proc').some(isOfDemo));
  assert.ok(!existsSync(demo.home));
  assert.deepEqual(readdirSync(user), ['reitos']);
});

// GPU memory by tenant in the dashboard, the status item and `reitos devices`, on the CUDA test doubles.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, afterEach, before, test } from 'node:test';

import { notebook, startBrowser, takePicture, waitForKernel } from '../browser.mjs';
import { Daemon, repo } from '../daemon.mjs';
import { assertAccessible, findRow, Lab } from '../interface.mjs';
import { startKernel } from '../kernel.mjs';

// One GPU of 128 MiB, on which each context takes 8 MiB. Prints the environment.
const CREATE_MACHINE = `import json, pathlib, sys
from cuda_double import CudaDouble
from gpu_lab import CLIENT
pathlib.Path(sys.argv[1], 'cu.py').write_text(CLIENT)
print(json.dumps({name: value for name, value in CudaDouble(sys.argv[1], memory_mib=128).env.items() if value}))`;
const useUntil = name => `import os, time\nwhile not os.path.exists('${name}'): cu.get(p); time.sleep(0.02)`;

const daemon = new Daemon();
let browser;
let dashboard;
let lab;
let other;

const touch = name => writeFileSync(join(daemon.root, name), '');
const row = name => findRow(dashboard, 'GPU memory', name);
const listDevices = () => execFileSync(join(repo, 'build/reitos'), ['--data', join(daemon.home, 'data'), 'devices'],
  { encoding: 'utf8' });

before(async () => {
  daemon.env = JSON.parse(execFileSync(join(repo, 'build/venv-test/bin/python'), ['-c', CREATE_MACHINE, daemon.root],
    { cwd: join(repo, 'tests/lib') }));
  writeFileSync(join(daemon.root, 'work.ipynb'), notebook(''));
  await daemon.start('--lend-gpus', '--preload', '', '--lend-preempt', '1');
  other = await startKernel(daemon, 'other.ipynb');
  browser = await startBrowser(daemon, 'lab/tree/work.ipynb');
  lab = new Lab(browser.page);
  await waitForKernel(browser.page);
  dashboard = await browser.page.context().newPage();
  await dashboard.goto(`${daemon.url}reitos`);
});

afterEach(context => takePicture(dashboard, context));

after(async () => {
  await browser?.close();
  await daemon.stop();
});

test('running and idle tenants are listed with their memory', async () => {
  await other.run("import cu; p = cu.put(b'x', 10)");
  await lab.run(0, `import cu; p = cu.put(b'x', 70)\n${useUntil('first')}`);
  await lab.indicator(/^GPU: \d+\.\d MiB in use$/).waitFor();
  await row(/work\.ipynb.*GPU 0.*MiB.*resident, running/).waitFor();
  await row(/other\.ipynb.*resident, idle/).waitFor();
  assert.match(listDevices(), /work\.ipynb +\d+ +resident, running +GPU-1/);
});

test('a cell is paused for another, and an idle kernel is swapped out', async () => {
  const busy = other.run(`p = cu.put(b'x', 70)\n${useUntil('second')}`);
  await row(/\.ipynb.*paused/).waitFor();
  touch('first');
  await lab.indicator(/^GPU: .* on the host$/).waitFor();
  await row(/work\.ipynb.*on the host/).waitFor();
  assert.match(listDevices(), /work\.ipynb +\d+ +on the host/);
  touch('second');
  await busy;
});

test('managed memory is shown as impossible to checkpoint', async () => {
  await lab.run(0, "cu.call('cuMemAllocManaged', cu.c.byref(cu.c.c_uint64()), cu.c.c_size_t(4096), 1)");
  await lab.indicator('resident, cannot give way').waitFor();
  await row(/work\.ipynb.*cannot be checkpointed/).waitFor();
  assert.match(listDevices(), /work\.ipynb +\d+ +resident, idle, cannot be checkpointed/);
  await assertAccessible(dashboard, 'html');
  await assertAccessible(browser.page, '.reitos-Status');
});

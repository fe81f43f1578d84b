import { test } from 'node:test';

import { repairAndContinue, startDaemon } from '../repairs.mjs';
import { startFixture } from './python-fixture.mjs';

test('repairs with default timers', async context => repairAndContinue(context, await startDaemon(context)));

test('repairs under Jupyter Server', async context => {
  const fixture = await startFixture('tests/system/e2e/extended/unattended_lab.py', 'stock');
  context.after(() => fixture.close());
  await repairAndContinue(context, fixture.servers[0], 'reitos-python3');
});

import { test } from 'node:test';

import { repairAndContinue, startDaemon } from './repairs.mjs';

test('repairs: a typo, a diverging loss and a restart', async context => {
  await repairAndContinue(context, await startDaemon(context, '--autosave-interval', '1'));
});

// Checks the claims about the web console in order: later ones use the keys and users of earlier ones.
// `cargo test --test external console` starts the members and runs this file.

import { claims as access } from './access.js';
import { browser, closePages, describePages } from './browser.js';
import { claims as changes } from './changes.js';
import { claims as charts } from './charts.js';
import { claims as faults } from './faults.js';
import { claims as figures } from './figures.js';
import { claims as imports } from './imports.js';
import { claims as incident } from './incident.js';
import { claims as keys } from './keys.js';
import { settings, stopCommands } from './members.js';
import { claims as pages } from './pages.js';
import { claims as restarts } from './restarts.js';
import { claims as secured } from './secured.js';

const claims = {
  all: {
    ...pages,
    ...keys,
    ...changes,
    ...imports,
    ...figures,
    ...charts,
    ...faults,
    ...restarts,
    ...access,
  },
  secured: { ...secured, ...keys, ...changes, ...imports, ...restarts },
  firefox: imports,
  incident,
}[settings.suite];
let [passed, failed] = [0, 0];
for (const [claim, check] of Object.entries(claims)) {
  const errors = [];
  await check().catch((error) => errors.push(error));
  const shown = errors.length > 0 ? await describePages() : [];
  await closePages().catch((error) => errors.push(error));
  const lines = [...errors.map((error) => error.stack), ...shown];
  console.log(errors.length > 0 ? `FAILED: ${claim}\n${lines.join('\n')}` : claim);
  errors.length > 0 ? failed++ : passed++;
}
console.log(`console: ${passed} passed, ${failed} failed`);
stopCommands();
await browser.close();
process.exit(failed > 0 ? 1 : 0);

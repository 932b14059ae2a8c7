// The views, in the order of the navigation bar. The page begins with the first one that applies.
//
// A view has `title`, `routes`, `isAvailable(facts)` and `render(element, params, facts)`, which may
// return a function that cleans up. It may have `isFirst(facts)` and `alerts(facts)`.

import * as flows from "./calls/view.js";
import * as jobs from "./cluster/jobs.js";
import * as workers from "./cluster/workers.js";
import { STORE_VIEWS } from "./store/index.js";
import * as system from "./actors_view.js";

export const VIEWS = [
  flows,
  jobs,
  workers,
  ...STORE_VIEWS,
  system,
];

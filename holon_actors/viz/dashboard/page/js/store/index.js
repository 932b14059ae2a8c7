// The views of a store.

import { alerts } from "./advice.js";
import * as engines from "./engines.js";
import * as entities from "./entities.js";
import * as errors from "./errors.js";
import * as jobs from "./jobs.js";
import * as letters from "./dead_letters.js";
import * as schedules from "./schedules.js";

const isAvailable = (facts) => facts.store;

const views = [{ ...jobs, alerts }, errors, schedules, entities, letters, engines];

export const STORE_VIEWS = views.map((view) => ({ ...view, isAvailable }));

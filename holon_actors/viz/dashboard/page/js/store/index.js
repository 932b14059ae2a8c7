// Lists the views of a *store*, which is the database of durable jobs, schedules and entities.
//
// views.js explains what a view exports. Only one of these has the store's alerts, so that they
// are shown once.

import { storeAlerts } from "./advice.js";
import * as deadLetters from "./dead_letters.js";
import * as engines from "./engines.js";
import * as errors from "./errors.js";
import * as jobs from "./jobs.js";
import * as schedules from "./schedules.js";

const isAvailable = (facts) => facts.store;

const views = [{ ...jobs, alerts: storeAlerts }, errors, schedules, deadLetters, engines];

export const STORE_VIEWS = views.map((view) => ({ ...view, isAvailable }));

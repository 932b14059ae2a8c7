// Lists the views, in the order of the navigation bar.
//
// A *view* is one screen of the page. The *facts* are the server's summary of what it can show.
// Each view has these members, of which the last two are optional:
//
//   title                            The text of its link in the navigation bar.
//   routes                           Its addresses, such as "/jobs/:id". The link has the first.
//   isAvailable(facts)               Returns whether the server has data for the view.
//   render(element, params, facts)   Shows the view. It may return a function that cleans up.
//   isFirst(facts)                   Returns false if the page should rather open a later view.
//   alerts(facts)                    Returns the problems to show above all views (see alerts.js).

import * as actors from "./actors_view.js";
import * as flows from "./calls/view.js";
import * as jobs from "./cluster/jobs.js";
import * as workers from "./cluster/workers.js";
import * as keys from "./keys/view.js";
import { STORE_VIEWS } from "./store/index.js";

export const VIEWS = [flows, jobs, workers, keys, ...STORE_VIEWS, actors];

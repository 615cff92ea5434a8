// The schemas of the settings of topics, nodes and the cluster.

import { about, array, boolean, choice, integer, map, nullable, object, string } from "../schema";
import { maybeString, unavailable } from "./common";
import { undo } from "./trash";

export const ofNode = { node: "A node's id. Without it, the route is about the cluster-wide settings." };

export const setting = object({
  name: string,
  value: maybeString,
  source: string,
  read_only: boolean,
  sensitive: boolean,
  description: maybeString,
  default: about("The value if it is set nowhere.", maybeString),
  inherited: about("The value after a reset; null if there is none, or if it is unknown.", maybeString),
  no_effect: about("Why the setting does nothing in Chronik.", maybeString),
});

export const settingChanges = object({ configs: about("Null resets a setting.", map(maybeString)) });

export const backupWarning = object({
  backup_warning: about("Why the backup may lack the last records.", maybeString),
});

export const settingsPreview = object({
  deletions: about(
    "One for each topic and cause that deletes records now, the largest first.",
    array(
      object({
        topic: string,
        cause: choice("untiered", "age", "size", "compaction", "unclean_election", "row_age", "topic_deleted"),
        text: string,
        records: about(
          "Offsets, or a table's rows for row_age: an estimate for size, and else an upper bound.",
          integer,
        ),
        of_records: integer,
        uncounted_partitions: about("Their leaders gave no offsets, or no size.", integer),
      }),
    ),
  ),
  warnings: array(string),
  undo: about("Null if nothing is deleted.", nullable(undo)),
  unavailable,
});

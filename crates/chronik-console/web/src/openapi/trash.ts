// The schemas of the changes that can be undone.

import { about, array, boolean, choice, integer, nullable, object, string } from "../schema";
import { maybeString } from "./common";

export const undo = object({ is_possible: boolean, text: string });

export const trash = object({
  kept_ms: about("How long a change can be undone.", integer),
  obstacle: about("Why this node would not keep a deletion now.", maybeString),
  items: array(
    object({
      id: string,
      kind: choice("topic", "trim", "topic_settings", "defaults", "group"),
      name: string,
      change: string,
      user: string,
      at_ms: integer,
      expires_ms: integer,
      is_name_in_use: about("Whether a newer topic has the name of a deleted one.", boolean),
      warning: about("The loss that an undo would cause.", maybeString),
      merge: about(
        "Set while the records of that topic are appended.",
        nullable(
          object({
            step: string,
            newer_from: about("For each partition, the offset at which the newer records begin.", array(integer)),
            lagging_groups: about("They get some of the newer records again.", array(string)),
          }),
        ),
      ),
    }),
  ),
});

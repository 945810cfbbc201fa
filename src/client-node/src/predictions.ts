// Predicts whether a prompt's candidate would fail to render, from the variables of earlier renders.
// Otherwise, a rarely used prompt could complete its rollout without a single render.

import type { Candidate, Item } from "./entries.js";
import { Prompt, renderProblem } from "./prompt.js";

const NAMES_MAX = 256;
const PROMPTS_MAX = 4096;

interface Usage {
  /** The names supplied to successful renders. Once it exceeds `NAMES_MAX`, the set is incomplete. */
  readonly names: Set<string>;
  /** The tenant of the last render. */
  tenant: string;
  /** Whether a chat prompt was rendered. A chat candidate can then replace a text prompt. */
  acceptsChat: boolean;
}

export class Predictions {
  /** By the stable prompt's key, and then by its layer. */
  readonly #usages = new Map<string, Map<string, Usage>>();
  #count = 0;

  get isEmpty(): boolean {
    return this.#count === 0;
  }

  /**
   * Remembers a successful render. No prediction for the rendered version survives that.
   * Returns true if a prediction may have changed.
   */
  record(tenant: string, stable: Item, names: Iterable<string>, isChat: boolean): boolean {
    const known = this.#usage(stable);
    if (!known && this.#count >= PROMPTS_MAX) return false;
    const usage = known ?? this.#add(tenant, stable);
    const sizeBefore = usage.names.size;
    for (const name of names) {
      if (usage.names.size <= NAMES_MAX) usage.names.add(name);
    }
    usage.tenant = tenant;
    const isFirstChat = isChat && !usage.acceptsChat;
    usage.acceptsChat ||= isChat;
    return !known || isFirstChat || usage.names.size > sizeBefore;
  }

  /** Returns why a candidate would fail to render, if it would, and the last tenant that rendered its prompt. */
  failure(stable: Item, { key, value }: Candidate): { problem: string; tenant: string } | undefined {
    const usage = this.#usage(stable);
    if (!usage || usage.names.size > NAMES_MAX) return undefined;
    const kind = typeof stable.value === "string" ? "text" : "chat";
    const names = new Set(usage.names);
    const addRequiredNames = Prompt.dryRun(kind, (name) => {
      names.add(name);
      return true;
    });
    // As in a real render, the candidate isn't blamed for a problem if the stable prompt fails too.
    if (renderProblem(key, stable.value, addRequiredNames, true)) return undefined;
    const candidateKind = usage.acceptsChat && typeof value !== "string" ? "chat" : kind;
    const problem = renderProblem(key, value, Prompt.dryRun(candidateKind, (name) => names.has(name)), false);
    return problem ? { problem, tenant: usage.tenant } : undefined;
  }

  #usage({ key, layer }: Item): Usage | undefined {
    return this.#usages.get(key)?.get(layer);
  }

  #add(tenant: string, { key, layer }: Item): Usage {
    const usage = { names: new Set<string>(), tenant, acceptsChat: false };
    const layers = this.#usages.get(key) ?? new Map<string, Usage>();
    layers.set(layer, usage);
    this.#usages.set(key, layers);
    this.#count++;
    return usage;
  }
}

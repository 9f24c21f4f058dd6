// Why lego cannot write a record on a manager, and what to do about it.

/** The remedy for each cause. */
export const legoRemedies = {
  'missing-program': 'install lego on every manager, as with `apt install lego`',
  'missing-provider':
    "check the provider's name, or put the newest lego from its makers into /usr/local/bin of every manager",
  failed:
    "correct the provider's variables, which `lego dnshelp -c PROVIDER` lists; if they are right, put the newest lego from its makers into /usr/local/bin of every manager, because an old one lacks newer APIs, such as Hetzner's, Gandi's tokens and OVH's OAuth",
} as const

/** A failure of lego. */
export interface LegoProblem {
  readonly cause: keyof typeof legoRemedies
  /** It has no credentials. */
  readonly message: string
}

/** Whether a manager's lego can set up the provider: null if so, and `unknown` without an answer. */
export interface LegoReport {
  readonly node: string
  readonly problem: LegoProblem | 'unknown' | null
}

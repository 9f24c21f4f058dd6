// The state of one release, service, job, backup or certificate, as the API gives it to a client to show.

/** The verdict of the doctor's rules on one object. */
export interface ApiHealth {
  /**
   * - `ok`: it was observed to work.
   * - `changing`: work on it is going on, without a problem so far.
   * - `idle`: it has nothing to do, on purpose.
   * - `unconfirmed`: it should work and is not known to, but no rule has a finding yet.
   * - `warning` and `error`: the severity of its worst finding.
   */
  readonly Level: 'ok' | 'changing' | 'idle' | 'unconfirmed' | 'warning' | 'error'
  /** The state in a word or two. */
  readonly Text: string
  /** Why it has this state. It may quote what a user or a container has written. */
  readonly Problem?: string
  readonly Remedy?: string
}

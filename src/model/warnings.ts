/** A warning on which a client acts. `Text` is also an entry of the response's `Warnings`. */
export type CodedWarning = { readonly Text: string } & (
  | {
      /** A route of the written service has a problem, which a later write may solve. */
      readonly Code: 'route-problem'
      /** The entry of the route's `Problems` in `GET /mesh/routes`. */
      readonly Problem: string
    }
  | {
      /** `mesh.callers` names a service or stack that does not exist, which a later write may create. */
      readonly Code: 'unknown-caller'
      /** The name as the label has it, with its prefix and without its port. */
      readonly Caller: string
    }
  | { readonly Code: 'unused-setting' | 'rootless-engine' | 'outbound-only' | 'pushed-image' }
)

/** A warning of the API. A warning that clients only print needs no code. */
export type ApiWarning = string | CodedWarning

/** The fields of a response that hold its warnings. */
export interface ResponseWarnings {
  /** The texts that Docker's clients print. Null if there are none, as in Swarm. */
  readonly Warnings: readonly string[] | null
  /** Extension: the warnings that have a code. Absent if there are none. */
  readonly WarningCodes?: readonly CodedWarning[]
}

/** Returns warnings as the fields of a response. */
export function renderWarnings(warnings: readonly ApiWarning[]): ResponseWarnings {
  const texts = warnings.map((warning) => (typeof warning === 'string' ? warning : warning.Text))
  const WarningCodes = warnings.filter((warning) => typeof warning !== 'string')
  return {
    Warnings: texts.length === 0 ? null : texts,
    ...(WarningCodes.length > 0 && { WarningCodes }),
  }
}

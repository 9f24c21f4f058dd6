import type { ErrorResponse } from '#model/responses/system.ts'

/** All texts of an error response: meshd's own parts, and on a second line the `message`. */
export function errorTextOf(json: unknown): string {
  const { message, what, why, hint } = (json ?? {}) as Partial<ErrorResponse>
  const reasons = [why, hint].flatMap((part) =>
    part ? part[0]?.toUpperCase() + part.slice(1) : [],
  )
  return `${[what, ...reasons].join('. ')}\n${message}`
}

import type { ApiRouter } from '#model/responses/extensions.ts'

/** A problem in the labels of a service. */
export interface ListedLabelProblem extends Pick<ApiRouter, 'ServiceID' | 'ServiceName'> {
  readonly text: string
  /** The names of the routes that it affects. */
  readonly routes: readonly string[]
}

/**
 * Lists each problem in the routers' labels once. The API repeats a middleware's problem for every
 * route that uses it.
 */
export function listLabelProblems(routers: readonly ApiRouter[]): ListedLabelProblem[] {
  const problems = new Map<string, ListedLabelProblem>()
  for (const { ServiceID, ServiceName, Name, Problems } of routers) {
    for (const text of Problems) {
      const key = `${ServiceID} ${ServiceName} ${text}`
      const routes = [problems.get(key)?.routes ?? [], Name ?? []].flat()
      problems.set(key, { ServiceID, ServiceName, text, routes })
    }
  }
  return [...problems.values()]
}

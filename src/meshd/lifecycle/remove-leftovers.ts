import { errorMessage } from '#mesh/base/mesh-error.ts'
import type { LocalEngine } from '#api/server/local-engine.ts'
import { unavailable } from '#api/server/api-error.ts'

/**
 * Removes the containers and networks of a node whose agent does not run.
 *
 * @throws ApiError 503 if the engine does not remove one of them.
 */
export async function removeLeftovers(engine: LocalEngine, node: string): Promise<void> {
  const filters = encodeURIComponent(JSON.stringify({ label: [`mesh.node=${node}`] }))
  const kinds = { containers: '/containers/json?all=1&', networks: '/networks?' }
  for (const [kind, listUrl] of Object.entries(kinds)) {
    for (const { Id } of (await engine.json(`${listUrl}filters=${filters}`)) as { Id: string }[]) {
      await engine.remove(`/${kind}/${Id}?force=1`).catch((error: unknown) => {
        const what = `cannot remove ${Id.slice(0, 12)}, one of this node's ${kind}`
        throw unavailable(what, errorMessage(error), 'remove it with docker, and leave again')
      })
    }
  }
}

import {
  applyDocumentDelta,
  type DocumentDelta,
  type PolledDocument,
} from '#model/responses/document-delta.ts'
import type { MeshClient } from '../../api-client/mesh-client.ts'

interface LastResponse {
  readonly token: string
  readonly document: PolledDocument
}

/** By client and path. */
const lastResponses = new WeakMap<MeshClient, Map<string, LastResponse>>()

/**
 * Reads a document of which only the changes since the last call travel. It needs no quorum.
 *
 * @throws ClientError of the call.
 */
export async function pollDocument(
  client: MeshClient,
  path: '/mesh/stats' | '/mesh/routes',
  { tasks }: { readonly tasks?: string } = {},
): Promise<PolledDocument> {
  const byPath = lastResponses.getOrInsert(client, new Map())
  const key = tasks === undefined ? path : `${path} with tasks`
  const last = byPath.get(key) ?? { token: 'none', document: {} }
  const query = { stale: '1', since: last.token, ...(tasks !== undefined && { tasks }) }
  const delta = await client.http.call<DocumentDelta>({ method: 'GET', path, query })

  const document = applyDocumentDelta(last.document, delta)
  byPath.set(key, { token: delta.Token, document })
  return document
}

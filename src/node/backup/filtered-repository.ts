// A view of a repository that hides some packs, and keeps its own index in memory. A volume's home can add
// damaged copies of earlier packs, and a restore with restic 0.14 tries only one copy of the data.

import type { IncomingHttpHeaders, ServerHttp2Stream } from 'node:http2'
import { duplexPair, PassThrough } from 'node:stream'
import { readAtMost } from '#platform/runtime/read-at-most.ts'
import type { ListedFile } from './durable-folder.ts'
import { relayRequest, respondEmpty, respondListing, serveRequests } from './relay.ts'
import type { Repository } from './repository.ts'
import type { Restic } from './restic.ts'
import { openTargetSession, type TargetSession } from './target-session.ts'

/**
 * Most memory for the view's index, and for the list of packs. It suffices for a repository of a
 * few terabytes.
 */
const maxBytes = 256 << 20

/**
 * Reads all data of a repository, and returns a view of it without the damaged packs. It writes nothing
 * to the target, so a wrong verdict destroys nothing, and read-only credentials suffice.
 *
 * @throws MeshError as `Restic`.
 */
export async function withoutDamagedPacks(restic: Restic): Promise<Restic> {
  const hide = async (packs: ReadonlySet<string>): Promise<Restic> => {
    const view = restic.through((repository) => filteredRepository(repository, packs))
    await view.rebuildIndex()
    return view
  }
  return hide(await (await hide(new Set())).findDamagedPacks())
}

function filteredRepository(repository: Repository, hidden: ReadonlySet<string>): Repository {
  const folders = new Map(['index', 'locks'].map((type) => [type, new Map<string, Buffer>()]))
  const handle = async (
    request: ServerHttp2Stream,
    head: IncomingHttpHeaders,
    session: TargetSession,
  ): Promise<unknown> => {
    const { ':method': method = '', ':path': path = '' } = head
    const [, type = '', name = ''] = path.split('/')
    const files = folders.get(type)
    if (files !== undefined) return serveFromMemory(request, method, name, files)
    if (method !== 'GET' && method !== 'HEAD') return respondEmpty(request, 403)
    if (path !== '/data/') return relayRequest(request, head, session)

    // A listing that is cut or too long is no JSON array, so the request then fails.
    const body = new PassThrough()
    const upstream = session.request(method, path).once('close', () => body.end())
    const listing = await readAtMost(upstream.pipe(body), maxBytes)
    const packs = (JSON.parse(String(listing)) as ListedFile[]).filter((it) => !hidden.has(it.name))
    return respondListing(request, packs)
  }

  const connect: Repository['connect'] = async (_use, signal) => {
    const session = await openTargetSession(repository, 'read', signal)
    const [ours, theirs] = duplexPair()
    for (const end of [ours, theirs]) end.on('error', () => {})
    const close = (): void => void session[Symbol.asyncDispose]()
    if (signal.aborted) close()
    else signal.addEventListener('abort', close)
    session.onClose(() => {
      ours.destroy()
      theirs.destroy()
    })
    serveRequests(
      ours,
      (request, head) => handle(request, head, session),
      () => {},
    )
    return theirs
  }

  return { ...repository, address: null, connect }
}

async function serveFromMemory(
  request: ServerHttp2Stream,
  method: string,
  name: string,
  files: Map<string, Buffer>,
): Promise<void> {
  const listed = Array.from(files, ([name, { length: size }]) => ({ name, size }))
  if (name === '') return respondListing(request, listed)
  if (method === 'DELETE') return respondEmpty(request, files.delete(name) ? 200 : 404)
  if (method === 'POST') {
    const usedBytes = listed.reduce((sum, { size }) => sum + size, 0)
    const body = await readAtMost(request, maxBytes - usedBytes)
    if (body !== null) files.set(name, body)
    return respondEmpty(request, body === null ? 507 : 200)
  }
  const body = files.get(name)
  if (body === undefined) return respondEmpty(request, 404)
  request.respond({ ':status': 200, 'content-length': body.length })
  if (method === 'GET') request.end(body)
}

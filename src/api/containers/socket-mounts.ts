// Mounts of the Docker socket in stand-alone containers. They lead to a relay, and read as submitted.
import type { ServerResponse } from 'node:http'
import * as z from 'zod'
import { describeFault } from '#mesh/base/mesh-error.ts'
import { containerOptionsOf, socketLabel } from '#model/labels/container-options.ts'
import { badRequest, unavailable } from '../server/api-error.ts'
import type { LocalEngine } from '../server/local-engine.ts'
import { readBody } from '../server/request-body.ts'
import type { RequestContext } from '../server/request-context.ts'
import { goStruct, parseLossless, toBody } from '../server/lossless-json.ts'

// Only the fields that matter here. A body that does not fit goes to the engine, which rejects it.
const createSchema = goStruct({
  Labels: z.record(z.string(), z.string()).nullish(),
  HostConfig: goStruct({
    Binds: z.array(z.string()).nullish(),
    Mounts: z
      .array(goStruct({ Type: z.string().nullish(), Source: z.string().nullish() }))
      .nullish(),
  }),
})

/**
 * Serves a request for the engine that may have the mounts of containers. It needs no cluster.
 *
 * @returns False if it is another request, which the caller must forward.
 * @throws As `redirectSockets`.
 */
export async function serveMountRequest(
  engine: LocalEngine,
  { req, res, path }: Pick<RequestContext, 'req' | 'res' | 'path'>,
): Promise<boolean> {
  const route = `${req.method} ${path}`
  const showsMounts = /^GET \/(?:containers\/(?:[^/]+\/)?json|system\/df)\/?$/.test(route)
  if (route === 'POST /containers/create') {
    await engine.forward(req, res, await redirectSockets(engine, await readBody(req)))
  } else if (showsMounts && engine.relay?.isInUse === true) {
    await sendContainers(engine, req.url ?? '/', res)
  } else return false
  return true
}

/**
 * Returns the body of `POST /containers/create` with the relay as the source of each bind mount of
 * the Docker socket. Any other body is returned as it is.
 *
 * @throws ApiError 400 if the label for the socket is malformed, or 503 if the relay does not start.
 */
export async function redirectSockets({ relay }: LocalEngine, original: Buffer): Promise<Buffer> {
  const body = createSchema.safeParse(parseLossless(original)).data
  if (relay === null || body === undefined) return original
  const choice = body.Labels?.[socketLabel] ?? 'meshd'
  const { keepsEngineSocket } = containerOptionsOf({ [socketLabel]: choice })
  if (keepsEngineSocket === undefined) {
    throw badRequest(`${socketLabel}=${choice}: must be meshd or engine`)
  }

  let isChanged = false
  const redirect = async (source: string): Promise<string> => {
    const path = await relay.sourceFor(source, keepsEngineSocket).catch((error: unknown) => {
      const hint = `try again, or keep the engine's socket with the label ${socketLabel}=engine`
      throw unavailable('cannot provide the mounted Docker socket', describeFault(error), hint)
    })
    isChanged ||= path !== source
    return path
  }

  const { Binds, Mounts } = body.HostConfig
  for (const [at, bind] of Binds?.entries() ?? []) {
    // Without a colon, the text is the target of an anonymous volume.
    const [source = '', ...rest] = bind.split(':')
    if (rest.length > 0) Binds?.splice(at, 1, [await redirect(source), ...rest].join(':'))
  }
  for (const mount of Mounts ?? []) {
    if (mount.Type === 'bind' && mount.Source) mount.Source = await redirect(mount.Source)
  }
  return isChanged ? toBody(body) : original
}

/**
 * Sends the engine's response to a GET that shows containers, with their mounts as submitted.
 *
 * @param translate - Makes further changes to the JSON text.
 * @throws ApiError 503 if the engine does not respond.
 */
export async function sendContainers(
  engine: LocalEngine,
  url: string,
  res: ServerResponse,
  translate: (body: Buffer) => string = String,
): Promise<void> {
  const closed = new AbortController()
  res.once('close', () => closed.abort())
  const { status, body } = await engine.read(url, closed.signal)
  const text = translate(body)
  res.writeHead(status, { 'content-type': 'application/json' })
  res.end(engine.relay?.asSubmitted(text) ?? text)
}

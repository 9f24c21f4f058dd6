// `POST /networks/create`, and its dry run.
import { generateId } from '#mesh/base/ids.ts'
import { parseJsonObject } from '#mesh/base/json.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { nameClaim, toJson } from '#model/catalog-object.ts'
import type { NetworkSpec } from '#model/docker.ts'
import type { ClusterView } from '#model/observed.ts'
import { retryOnContention, type ApiHandler } from '../server/api-context.ts'
import { conflict, notImplemented, type ApiError } from '../server/api-error.ts'
import { parseJsonBody, readBody, readJson } from '../server/request-body.ts'
import { sendJson } from '../server/request-context.ts'
import { rpcError } from '../server/swarm-errors.ts'
import { ingressNetworkOf } from './ingress-network.ts'
import { clusterNetworksOf, findNetwork, listEngineNetworks } from './lookup.ts'
import { draftNetwork, parseNetworkRequest } from './network-draft.ts'
import { createOrUpdate } from '../server/lookup.ts'

/** Creates an overlay network in the catalog. A network of another driver goes to the engine. */
export const createNetwork: ApiHandler<'POST /networks/create'> = async (context, request) => {
  const body = await readBody(request.req)
  if (!isClusterNetwork(body)) {
    const name = String(fieldReader(body)('name'))
    if (findNetwork(context.localView(), name) !== undefined) throw nameConflict(name)
    if (context.engine !== null) return context.engine.forward(request.req, request.res, body)
    throw notImplemented(
      'this node can create only overlay networks, because it uses the `process` runtime',
      'add --driver overlay',
    )
  }

  context.requireManager()
  const { spec, warnings } = parseNetworkRequest(parseJsonBody(body))
  const local = await listEngineNetworks(context)
  if (local?.some(({ Name }) => Name === spec.Name)) throw nameConflict(spec.Name)
  const id = generateId(context.deps.random)
  await retryOnContention(context, async (view) => {
    checkUnique(spec, view)
    const claims = [nameClaim('network', spec.Name)]
    const object = { kind: 'network', id, claims, body: toJson(draftNetwork(spec, view)) }
    await context.write([fenceSubnets(view.catalog), { kind: 'create', object }])
  })
  sendJson(request, 201, { Id: id, Warning: warnings.join('; ') })
}

/** `POST /mesh/networks/validate`: checks the request for an overlay network, and stores nothing. */
export const validateNetwork: ApiHandler<'POST /mesh/networks/validate'> = async (
  context,
  request,
) => {
  context.requireManager()
  const { spec } = parseNetworkRequest(await readJson(request.req))
  const view = await context.linearizableView()
  checkUnique(spec, view)
  draftNetwork(spec, view)
  sendJson(request, 200, {})
}

/** Whether the body of a create request describes a network of the cluster, not of the engine. */
export function isClusterNetwork(body: Buffer): boolean {
  const field = fieldReader(body)
  return field('driver') === 'overlay' || field('scope') === 'swarm'
}

/**
 * Returns a function that reads a top-level field of a JSON body by its lower-case name. Keys match
 * in any case, as in Go. The engine reports a malformed body itself.
 */
function fieldReader(body: Buffer): (name: string) => unknown {
  const fields = Object.entries(parseJsonObject(body.toString()) ?? {})
  return (name) => fields.findLast(([key]) => key.toLowerCase() === name)?.[1]
}

const nameConflict = (name: string): ApiError =>
  conflict(`network with name ${name} already exists`)

function checkUnique({ Name, Ingress }: NetworkSpec, { catalog }: ClusterView): void {
  const names = clusterNetworksOf(catalog).map(({ body }) => body.Spec.Name)
  if (names.includes(Name)) throw nameConflict(Name)
  if (names.some((name) => name.toLowerCase() === Name.toLowerCase())) {
    throw nameConflict(Name).asInSwarm(
      rpcError('Unknown', 'name conflicts with an existing object'),
    )
  }
  const ingress = Ingress === true ? ingressNetworkOf(catalog) : undefined
  if (ingress === undefined) return
  const hint = `run \`docker network rm ${ingress.body.Spec.Name}\` first`
  const what = `ingress network (${ingress.id}) is already present`
  throw conflict(what, undefined, hint).asInSwarm(rpcError('AlreadyExists', what))
}

/**
 * Returns a write that makes concurrent creations of networks conflict, because claims cannot
 * express an overlap of subnets. Each creation writes the same object, conditional on the version
 * that it read, so the second is refused and checks its subnet again.
 */
const fenceSubnets = (catalog: CatalogReader): Change =>
  createOrUpdate(catalog, { kind: 'fence', id: 'subnets', claims: [], body: {} })

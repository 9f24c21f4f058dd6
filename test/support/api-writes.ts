// The catalog changes of the API's handlers, for fixtures that have no server. They come from the
// handlers' own functions, so they have the API's defaults, and throw its errors.
import { draftNetwork, parseNetworkRequest } from '#api/networks/network-draft.ts'
import { draftMove } from '#api/secrets/rotate.ts'
import { decode } from '#api/server/decode.ts'
import { findService } from '#api/server/lookup.ts'
import { checkReferences } from '#api/services/references.ts'
import {
  draftRestart,
  draftRollback,
  draftService,
  draftUpdate,
  viewOfDraft,
  type ServiceDraft,
} from '#api/services/service-draft.ts'
import { attachService, withStoredNetworks } from '#api/services/service-networks.ts'
import { serviceSpecSchema } from '#api/services/service-schema.ts'
import { withStoredCount } from '#api/traffic/replicas.ts'
import type { Random } from '#mesh/base/random.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { nameClaim, newObject, putChange } from '#model/catalog-object.ts'
import type { NetworkSpec, ServiceSpec } from '#model/docker.ts'
import { predefinedNetworks } from '#model/network.ts'
import type { ClusterView } from '#model/observed.ts'
import { noteChangeByHand } from '#model/releases/by-hand.ts'
import { serviceById, serviceByName, type ServiceView } from '#model/service.ts'
import { withRegistryAuth } from '#api/services/registry-auth.ts'
import { isProofValid } from '#wire/marker-proof.ts'

/** What a manager knows when it handles a request. */
export interface HandlerState {
  readonly view: ClusterView
  readonly nowMs: number
  readonly random: Random
}

/** Returns the view of a node that has heard nothing from its peers. */
export function viewOfCatalog(catalog: CatalogReader): ClusterView {
  const none = new Map<never, never>()
  const records = { tasks: none, containers: none, volumes: none, nodes: none, listings: none }
  const peers = { members: none, dataPath: none, contacts: none }
  return { catalog, observed: { ...records, ...peers, isProofValid } }
}

/** Returns the changes of `POST /services/create`. */
export function createService(state: HandlerState, id: string, spec: ServiceSpec): Change[] {
  return storeService(state, id, draftService(readSpec(state, spec), draftContextOf(state)))
}

/** Returns the changes of `POST /services/{id}/update`. */
export function updateService(state: HandlerState, old: ServiceView, spec: ServiceSpec): Change[] {
  const { view, nowMs } = state
  const counted = withStoredCount(view.catalog, old, readSpec(state, spec), nowMs)
  const draft = draftUpdate(findService(view, old.id), counted.spec, draftContextOf(state))
  return storeService(state, old.id, draft)
}

/** Returns the changes of `POST /services/{id}/update?rollback=previous`. */
export function rollBackService(state: HandlerState, id: string): Change[] {
  return storeService(state, id, draftRollback(findService(state.view, id), draftContextOf(state)))
}

/** Returns the changes of `POST /services/{id}/update?restart=true`. */
export function restartService(state: HandlerState, id: string): Change[] {
  return storeService(state, id, draftRestart(findService(state.view, id), draftContextOf(state)))
}

/** Returns the changes with which `POST /mesh/secrets/put` gives one service the current version. */
export function moveToCurrentSecret(state: HandlerState, id: string, name: string): Change[] {
  const old = findService(state.view, id)
  const draft = draftMove(old, { kind: 'secret', name }, draftContextOf(state))
  return draft === null ? [] : storeService(state, id, draft)
}

/** Returns a spec as a release stores it, after the checks of a create or an update. */
export function checkReleasedSpec(state: HandlerState, spec: ServiceSpec): ServiceSpec {
  const { view, nowMs } = state
  const old = serviceByName(view.catalog, spec.Name)
  const context = { ...draftContextOf(state), isRelease: true }
  const read = readSpec(state, spec)
  const draft = old
    ? draftUpdate(
        findService(view, old.id),
        withStoredCount(view.catalog, old, read, nowMs).spec,
        context,
      )
    : draftService(read, context)
  return viewOfDraft('checked', draft).body.Spec
}

/** Returns the change with which `POST /networks/create` stores a network. */
export function createNetwork(view: ClusterView, id: string, request: NetworkSpec): Change {
  const { spec } = parseNetworkRequest(request)
  const claims = [nameClaim('network', spec.Name)]
  return { kind: 'create', object: newObject('network', id, draftNetwork(spec, view), claims) }
}

/**
 * Reads a spec from its JSON, on a manager whose engine has only the predefined networks. Its
 * `RegistryAuth` stands for the request's header.
 */
function readSpec({ view }: HandlerState, spec: ServiceSpec): ServiceSpec {
  const submitted = decode(serviceSpecSchema, JSON.parse(JSON.stringify(spec)), 'service spec')
  const resolved = withStoredNetworks(view, submitted, predefinedNetworks, [])
  const auth = spec.TaskTemplate.ContainerSpec.PullOptions?.RegistryAuth ?? null
  return withRegistryAuth({ ...resolved, Name: spec.Name }, auth).spec
}

const draftContextOf = ({ view, nowMs, random }: HandlerState) =>
  ({ view, deps: { clock: { nowMs: () => nowMs }, random, hostCommands: 'allow' } }) as const

function storeService({ view }: HandlerState, id: string, draft: ServiceDraft): Change[] {
  const attached = attachService(viewOfDraft(id, draft), view)
  const object = { kind: 'service', id, ...attached.draft }
  const write = putChange(object, view.catalog.get('service', id)?.version)
  const inRelease = noteChangeByHand(
    view.catalog,
    serviceById(view.catalog, id),
    viewOfDraft(id, draft).body,
  )
  return [write, ...inRelease, ...attached.changes, ...checkReferences(object, view)]
}

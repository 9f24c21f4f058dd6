import { readFileSync, statSync } from 'node:fs'
import { saveFile } from '#platform/runtime/save-file.ts'
import { parseDaemonAddress } from '../../api-client/daemon-address.ts'
import { HttpClient } from '../../api-client/http-client.ts'
import type { ApiData, ApiNetwork, ApiNode, ApiService } from '#model/responses/objects.ts'
import type { NetworkSpec } from '#model/docker.ts'
import { readCredentials } from '../session/connection.ts'
import {
  CommandError,
  exitCodes,
  fileError,
  invalidValue,
  toCommandError,
} from '../session/command-error.ts'

/** A network as Docker's API lists it. A saved file need not have every field. */
export type SwarmNetwork = Pick<ApiNetwork, 'Id' | 'Name' | 'Driver' | 'Scope'> &
  Partial<ApiNetwork> &
  Pick<NetworkSpec, 'ConfigFrom'>

/** What an import needs of a Swarm. `--save` writes it as JSON, so the names are a file format. */
export interface SwarmState {
  readonly format: typeof format
  readonly nodes: readonly ApiNode[]
  /** Those of the Swarm scope, and any other that a service uses. */
  readonly networks: readonly SwarmNetwork[]
  readonly secrets: readonly ApiData[]
  readonly configs: readonly ApiData[]
  readonly services: readonly ApiService[]
  /** The tasks that were assigned to a node, oldest first. */
  readonly tasks: readonly {
    readonly ServiceID: string
    readonly NodeID: string
    readonly DesiredState: string
    readonly Slot?: number | undefined
  }[]
}

const format = 'meshd-swarm-state/1'

/**
 * Reads a Swarm through a manager's Docker host, or from a file.
 *
 * @throws CommandError if the source is malformed, cannot be reached, or is not a manager.
 */
export async function readSwarmState(
  source: string,
  tlsDir: string | undefined,
): Promise<SwarmState> {
  if (!source.includes('://') && statSync(source, { throwIfNoEntry: false })?.isSocket() !== true)
    return readFile(source)
  const address = parseDaemonAddress(source, {
    port: tlsDir === undefined ? 2375 : 2376,
    path: '/var/run/docker.sock',
  })
  if (address === null)
    throw invalidValue(
      '--from',
      source,
      'write it as unix:///var/run/docker.sock or ssh://user@host',
    )
  const tls = tlsDir === undefined ? {} : { tls: readCredentials(tlsDir) }
  using http = new HttpClient([{ ...address, ...tls }])
  try {
    return await fetchState((path) => http.call({ method: 'GET', path, isUnversioned: true }))
  } catch (error) {
    const { exitCode, text } = toCommandError(error)
    const hint = '--from must be the Docker host of a Swarm manager'
    throw new CommandError(exitCode, {
      what: `cannot read the Swarm at ${source}`,
      why: text.why || text.what,
      hint,
    })
  }
}

async function fetchState(get: <T>(path: string) => Promise<T>): Promise<SwarmState> {
  const nodes = await get<ApiNode[]>('/nodes')
  const services = await get<ApiService[]>('/services')
  const networks = (await get<SwarmNetwork[]>('/networks')).filter(({ Scope }) => Scope === 'swarm')
  // The Swarm's own ids of `host` and `bridge` are not in the list.
  const used = new Set(
    services.flatMap(({ Spec }) => attachmentsOf(Spec).map(({ Target }) => Target)),
  )
  for (const id of used.difference(new Set(networks.map(({ Id }) => Id)))) {
    networks.push({ ...(await get<SwarmNetwork>(`/networks/${encodeURIComponent(id)}`)), Id: id })
  }
  const tasks = (await get<(SwarmState['tasks'][number] & { CreatedAt: string })[]>('/tasks'))
    .filter(({ NodeID }) => NodeID)
    .sort((left, right) => Date.parse(left.CreatedAt) - Date.parse(right.CreatedAt))
    .map(({ ServiceID, NodeID, DesiredState, Slot }) => ({ ServiceID, NodeID, DesiredState, Slot }))
  return {
    format,
    nodes,
    networks,
    services,
    tasks,
    secrets: await get('/secrets'),
    configs: await get('/configs'),
  }
}

/** Returns undefined for a node that the Swarm has removed. */
export const hostnameOf = ({ nodes }: SwarmState, id: string): string | undefined =>
  nodes.find(({ ID }) => ID === id)?.Description.Hostname

type Attachments = NonNullable<ApiService['Spec']['TaskTemplate']['Networks']>

/** Old clients stored a service's networks beside its task template. */
export const attachmentsOf = (
  spec: ApiService['Spec'] & { readonly Networks?: Attachments },
): Attachments => spec.TaskTemplate.Networks ?? spec.Networks ?? []

function readFile(path: string): SwarmState {
  try {
    const state = JSON.parse(readFileSync(path, 'utf8')) as Partial<SwarmState> | null
    const lists = [
      state?.nodes,
      state?.networks,
      state?.secrets,
      state?.configs,
      state?.services,
      state?.tasks,
    ]
    if (state?.format === format && lists.every((list) => Array.isArray(list)))
      return state as SwarmState
    throw new Error('it was not written by `meshctl import --save`')
  } catch (error) {
    throw fileError(`cannot read ${path}`, error)
  }
}

/**
 * Only the owner can read the file, because specs hold environment variables.
 *
 * @throws CommandError (usage) if the file exists or cannot be written.
 */
export function saveSwarmState(path: string, state: SwarmState): void {
  try {
    saveFile(path, `${JSON.stringify(state, null, 2)}\n`, 'fail')
  } catch (error) {
    if ((error as { code?: string }).code !== 'EEXIST')
      throw fileError(`cannot write ${path}`, error)
    throw new CommandError(exitCodes.usage, {
      what: `${path} already exists`,
      why: 'it may be the only record of a Swarm, so it is not replaced',
      hint: 'remove it, or choose another name',
    })
  }
}

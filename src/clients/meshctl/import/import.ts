import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { refusalOf, retryOutOfSequence } from '../../api-client/client-error.ts'
import type { ApiData, ApiNode, ApiService } from '#model/responses/objects.ts'
import type { NetworkCreateBody } from '#model/responses/endpoints/requests.ts'
import { namespaceLabel } from '#model/service.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { isStopped } from '#model/labels/service-labels.ts'
import type { DataKind } from '#model/secrets/data-object.ts'
import { referencesOf } from '#model/secrets/data-reference.ts'
import { CommandError, exitCodes, toCommandError } from '../session/command-error.ts'
import { registryLogin } from '../rollout/image-pin.ts'
import { type Session } from '../session/session.ts'
import {
  readSwarmState,
  saveSwarmState,
  type SwarmNetwork,
  type SwarmState,
} from './swarm-state.ts'
import { isImported, translateNetwork, translateService } from './translate.ts'

export interface ImportFlags {
  readonly from: string
  readonly fromTlsDir?: string
  readonly save?: string
  readonly secrets?: string
  readonly dryRun?: boolean
  readonly pin: boolean
  readonly withRegistryAuth?: boolean
}

/**
 * `import`: prints one line for each object, and its differences below it.
 *
 * @throws CommandError at the end if an object could not be imported.
 */
export async function importSwarm(session: Session, flags: ImportFlags): Promise<void> {
  const state = await readSwarmState(flags.from, flags.fromTlsDir)
  if (flags.save === undefined) return new Importer(session, state, flags).run()
  saveSwarmState(flags.save, state)
  const { nodes, services, secrets } = state
  session.io.out(`saved ${nodes.length} nodes and ${services.length} services to ${flags.save}\n`)
  if (secrets.length > 0)
    session.io.out('Swarm does not reveal secrets. The import needs a file for each of these:\n')
  for (const { Spec } of secrets) session.io.out(`  ${Spec.Name}\n`)
  for (const service of services) {
    if (!hasContainer(service)) continue
    for (const note of translateService(service, state, flags.pin).notes)
      session.io.out(`service ${service.Spec.Name}: ${note}\n`)
  }
}

/** A plugin service has no container spec. */
const hasContainer = ({ Spec }: ApiService): boolean => 'ContainerSpec' in Spec.TaskTemplate

class Importer {
  readonly #session: Session
  readonly #state: SwarmState
  readonly #flags: ImportFlags
  readonly #isDryRun: boolean
  /** Such as `secret db`. */
  readonly #failed = new Set<string>()
  /** meshd's ids of secrets and configs, by the Swarm's. A dry run has no id for a new one. */
  readonly #dataIds = new Map<string, string>()
  readonly #newNetworks: string[] = []
  /** The stacks and services that can be started. */
  readonly #startCommands = new Set<string>()

  constructor(session: Session, state: SwarmState, flags: ImportFlags) {
    this.#session = session
    this.#state = state
    this.#flags = flags
    this.#isDryRun = flags.dryRun === true
  }

  async run(): Promise<void> {
    const { client, io } = this.#session
    const state = this.#state
    const [nodes, presets, networks, services] = await Promise.all([
      client.call('GET /nodes'),
      client.call('GET /mesh/node-presets'),
      client.call('GET /networks'),
      client.services(),
    ])
    // A machine that joined the Swarm again has an old entry too. The last one counts.
    const byAge = state.nodes.toSorted(
      (left, right) => Date.parse(left.CreatedAt) - Date.parse(right.CreatedAt),
    )
    for (const [hostname, node] of new Map(byAge.map((one) => [one.Description.Hostname, one]))) {
      const member = nodes.findLast(
        ({ Description }) => Description.Hostname.toLowerCase() === hostname.toLowerCase(),
      )
      await this.#step(`node ${hostname}`, (notes) =>
        this.#importNode(node, member, presets[hostname.toLowerCase()], notes),
      )
    }
    for (const network of state.networks.filter(isImported)) {
      const exists = networks.some(({ Name, Scope }) => Name === network.Name && Scope === 'swarm')
      await this.#step(`network ${network.Name}`, async (notes) =>
        exists ? 'exists' : this.#importNetwork(network, notes),
      )
    }
    for (const kind of ['config', 'secret'] as const) {
      const existing = await client.call(`GET /${kind}s`)
      for (const data of state[`${kind}s`]) {
        const same = existing.find(({ Spec }) => Spec.Name === data.Spec.Name)
        await this.#step(`${kind} ${data.Spec.Name}`, (notes) =>
          this.#importData(kind, data, same, notes),
        )
      }
    }
    for (const service of state.services.toSorted((left, right) =>
      left.Spec.Name.localeCompare(right.Spec.Name),
    )) {
      const same = services.find(({ Spec }) => Spec.Name === service.Spec.Name)
      await this.#step(`service ${service.Spec.Name}`, (notes) =>
        this.#importService(service, same, notes),
      )
    }
    if (this.#startCommands.size > 0 && !this.#isDryRun) {
      io.out('\nThe services are stopped. When the Swarm no longer runs them, start them:\n\n')
      for (const command of this.#startCommands) io.out(`    ${command}\n`)
    }
    if (this.#failed.size === 0) return
    throw new CommandError(exitCodes.error, {
      what: `not imported: ${[...this.#failed].join(', ')}`,
      hint: 'fix the causes above and run the import again; it keeps what exists',
    })
  }

  /** Prints the outcome of one object. Only a failure of the cluster itself ends the import. */
  async #step(subject: string, work: (notes: string[]) => Promise<string>): Promise<void> {
    const notes: string[] = []
    const outcome = await work(notes).catch((error: unknown) => {
      const { exitCode, text } = toCommandError(error)
      if (exitCode === exitCodes.unreachable) throw error
      this.#failed.add(subject)
      return `not imported: ${[text.what, text.why, text.hint].filter(Boolean).join('; ')}`
    })
    this.#session.io.out(
      [`${subject}: ${outcome}`, ...notes.map((note) => `  ${note}`), ''].join('\n'),
    )
  }

  #done(participle: string): string {
    return this.#isDryRun ? `would be ${participle}` : participle
  }

  async #importNode(
    { Spec, Description }: ApiNode,
    member: ApiNode | undefined,
    preset: object | undefined,
    notes: string[],
  ): Promise<string> {
    const { client } = this.#session
    const labels = Spec.Labels ?? {}
    if (Spec.Availability === 'drain')
      notes.push('it was drained in the Swarm, which is not carried over')
    if (member === undefined) {
      if (Object.keys(labels).length === 0) return `has not joined yet (it was a ${Spec.Role})`
      if (!this.#isDryRun && !jsonEqual(labels, preset))
        await client.call('POST /mesh/node-presets/{}', Description.Hostname, {
          body: { Labels: labels },
        })
      return `gets its labels when it joins (it was a ${Spec.Role})`
    }
    if (member.Spec.Role !== Spec.Role)
      notes.push(`it was a ${Spec.Role}, and is a ${member.Spec.Role} now`)
    if (Object.keys(labels).every((key) => Object.hasOwn(member.Spec.Labels ?? {}, key)))
      return 'has its labels'
    if (!this.#isDryRun) {
      await retryOutOfSequence(async () => {
        const { ID, Version, Spec: current } = await client.call('GET /nodes/{}', member.ID)
        const body = { ...current, Labels: { ...labels, ...current.Labels } }
        await client.call('POST /nodes/{}/update', ID, { query: { version: Version.Index }, body })
      })
    }
    return this.#done('labelled')
  }

  async #importNetwork(network: SwarmNetwork, notes: string[]): Promise<string> {
    const { client } = this.#session
    const translated = translateNetwork(network)
    notes.push(...translated.notes)
    const create = async (spec: NetworkCreateBody): Promise<void> => {
      if (!this.#isDryRun) await client.createNetwork(spec)
      else if (spec.Driver === 'overlay')
        await client.call('POST /mesh/networks/validate', { body: spec })
    }
    await create(translated.spec).catch(async (error: unknown) => {
      const { IPAM, ...withoutSubnet } = translated.spec
      if (!/overlap/i.test(refusalOf(error)?.what ?? '')) throw error
      await create(withoutSubnet)
      notes.push(`it gets another subnet, because ${IPAM?.Config?.[0]?.Subnet} is in use`)
    })
    this.#newNetworks.push(network.Name)
    return this.#done('created')
  }

  async #importData(
    kind: DataKind,
    { ID, Spec }: ApiData,
    same: ApiData | undefined,
    notes: string[],
  ): Promise<string> {
    if (same !== undefined) {
      this.#dataIds.set(ID, same.ID)
      if (kind === 'config' && same.Spec.Data !== Spec.Data)
        notes.push("its content differs from the Swarm's, and is kept")
      return 'exists'
    }
    const spec = kind === 'config' ? Spec : { ...Spec, Data: this.#readSecret(Spec.Name) }
    const { client } = this.#session
    const body = { Spec: spec, DryRun: true }
    if (this.#isDryRun) await client.call(`POST /mesh/${kind}s/put`, { body })
    else this.#dataIds.set(ID, (await client.call(`POST /${kind}s/create`, { body: spec })).ID)
    return this.#done('created')
  }

  #readSecret(name: string): string {
    const { secrets: folder } = this.#flags
    if (folder === undefined)
      throw new Error(
        'Swarm does not reveal its value; put it into a file of this name, and pass the folder as --secrets',
      )
    const path = join(folder, name.replaceAll('/', '_'))
    try {
      return readFileSync(path, 'base64')
    } catch (error) {
      throw new Error(`cannot read ${path} (${(error as { code?: string }).code})`, {
        cause: error,
      })
    }
  }

  async #importService(
    service: ApiService,
    same: ApiService | undefined,
    notes: string[],
  ): Promise<string> {
    const { client, io } = this.#session
    if (!hasContainer(service))
      throw new Error('it runs no container, and meshd has no plugin services')
    if (same !== undefined && !isStopped(same.Spec.Labels))
      return 'exists and is started, so it is not changed'
    const translated = translateService(service, this.#state, this.#flags.pin)
    notes.push(...translated.notes)
    const spec = this.#resolveReferences(translated.spec)
    if (this.#isDryRun) {
      await client.call('POST /mesh/services/validate', {
        body: { Spec: spec, NewNetworks: this.#newNetworks, ChangedServices: [] },
      })
    } else {
      for (const { name, hostname: Hostname } of translated.homes)
        await client.call('POST /mesh/volumes/{}/import', name, {
          body: { Hostname, Service: spec.Name },
        })
      const registryAuth =
        this.#flags.withRegistryAuth === true
          ? (registryLogin(spec.TaskTemplate.ContainerSpec.Image, io) ?? null)
          : null
      // The version makes the update fail if the service was started in the meantime.
      const result = await (same === undefined
        ? client.call('POST /services/create', {
            query: { imported: true },
            body: spec,
            registryAuth,
          })
        : client.updateService(same.ID, same.Version.Index, {
            spec,
            registryAuth,
            isImported: true,
          }))
      notes.push(...(result.Warnings ?? []))
    }
    const stack = spec.Labels?.[namespaceLabel]
    this.#startCommands.add(
      stack ? `meshctl stack start ${stack}` : `meshctl service start ${spec.Name}`,
    )
    return `${this.#done(same === undefined ? 'created' : 'imported again')}, stopped`
  }

  #resolveReferences(spec: ServiceSpec): ServiceSpec {
    const { ContainerSpec, Networks = [] } = spec.TaskTemplate
    const needed = [
      ...Networks.map(({ Target }) => `network ${Target}`),
      ...referencesOf(ContainerSpec).map(({ kind, name }) => `${kind} ${name}`),
    ]
    const missing = needed.filter((subject) => this.#failed.has(subject))
    if (missing.length > 0) throw new Error(`it needs ${missing.join(', ')}`)
    const idOf = (id: string): string => this.#dataIds.get(id) ?? id
    const Secrets = ContainerSpec.Secrets?.map((one) => ({ ...one, SecretID: idOf(one.SecretID) }))
    const Configs = ContainerSpec.Configs?.map((one) => ({ ...one, ConfigID: idOf(one.ConfigID) }))
    const resolved = { ...ContainerSpec, ...(Secrets && { Secrets }), ...(Configs && { Configs }) }
    return { ...spec, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec: resolved } }
  }
}

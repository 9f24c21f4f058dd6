// Machines and their cluster in memory, for `node add`, `upgrade` and `uninstall`.
import assert from 'node:assert/strict'
import { ClientError } from '#clients/api-client/client-error.ts'
import type { MeshClient } from '#clients/api-client/mesh-client.ts'
import type { MachineConnector, MachineLogin } from '#clients/meshctl/provision/machine.ts'
import { packageVersionOf } from '#clients/meshctl/provision/package-files.ts'
import type { CliContext } from '#clients/meshctl/session/context-store.ts'
import type { NodeSpec } from '#model/docker.ts'
import { renderWarnings, type ApiWarning } from '#model/warnings.ts'

interface FakeMachine {
  hostname: string
  version: string | null
  hasAccess: boolean
  isMember: boolean
  /** Replaces fields of `Swarm` in its `/info`. */
  lies?: object
  warnings?: ApiWarning[]
  /** How its tests of ports fail. */
  portFailures?: Record<number, 'refused' | 'unanswered'>
  sourceAddress?: string
}

interface FakeCallOptions {
  readonly body?: NodeSpec & { JoinToken: string }
  readonly query?: { force?: boolean }
}

const unreachable = (host: string) => new ClientError({ kind: 'unreachable', host, reason: 'down' })

/** Any name is a machine, which starts without meshd. A node's id is the name of its machine. */
export class FakeMachines implements MachineConnector {
  readonly machines: Map<string, FakeMachine> = new Map()
  readonly nodes: Map<string, NodeSpec> = new Map()
  /** Every change so far, such as `install a`. */
  readonly changes: string[] = []
  /** The change with this number takes effect, and then fails. */
  interruptAt: number = Infinity
  /** The responses that do not depend on the machines. */
  readonly responses: Record<string, unknown> = {
    'GET /mesh/doctor': { Findings: [] },
    'GET /mesh/doctor/firewall/self': [],
    'GET /mesh/settings/self': [],
    'GET /mesh/volumes': [],
    'GET /mesh/backup-targets': [],
    'GET /services': [],
    'GET /tasks': [],
    'GET /swarm/unlockkey': { UnlockKey: '' },
  }

  machine(name: string): FakeMachine {
    return this.machines.getOrInsert(name, {
      hostname: name,
      version: null,
      hasAccess: false,
      isMember: false,
    })
  }

  openLogin(name: string): MachineLogin {
    const machine = this.machine(name)
    const change = async (verb: string, fields: Partial<FakeMachine>) => {
      Object.assign(machine, fields)
      this.#record(verb, name)
    }
    return {
      name,
      client: this.#clientOf([name]),
      openPrivilegedClient: () => this.#clientOf([name], true),
      report() {},
      inspect: async () => ({
        bootId: name,
        hostname: machine.hostname,
        address: '10.0.0.1',
        architecture: 'amd64',
        freeBytes: 2 ** 34,
        hasDaemon: machine.version !== null,
        hasPackage: machine.version !== null,
      }),
      testPort: async ({ port }) => machine.portFailures?.[port] ?? null,
      sourceAddressFor: async () => machine.sourceAddress ?? null,
      install: (source) =>
        change('install', {
          version: packageVersionOf(typeof source === 'string' ? [source] : []),
        }),
      uninstall: () => change('purge', { version: null, hasAccess: false }),
      async grantAccess() {
        if (!machine.hasAccess) await change('grant', { hasAccess: true })
      },
      [Symbol.dispose]() {},
    }
  }

  openCluster({ endpoints }: CliContext): MeshClient {
    return this.#clientOf(endpoints.map((url) => url.replace('ssh://', '')))
  }

  #record(verb: string, name: string): void {
    if (this.changes.push(`${verb} ${name}`) === this.interruptAt) throw new Error('interrupted')
  }

  #isManager(name: string): boolean {
    return this.machine(name).isMember && this.nodes.get(name)?.Role === 'manager'
  }

  #clientOf(names: readonly string[], isPrivileged = false): MeshClient {
    const call = async (endpoint: string, ...rest: unknown[]) => {
      const name = names.find((it) => this.#isManager(it)) ?? names[0] ?? ''
      const { version, hasAccess } = this.machine(name)
      if (version === null || !(hasAccess || isPrivileged)) throw unreachable(name)
      if (endpoint.includes('/nodes') && !this.#isManager(name)) throw unreachable(name)
      const subject = typeof rest[0] === 'string' ? rest[0] : name
      return this.responses[endpoint] ?? this.#respond(endpoint, subject, rest.at(-1) ?? {})
    }
    return {
      call,
      services: () => call('GET /services'),
      [Symbol.dispose]() {},
    } as unknown as MeshClient
  }

  #respond(endpoint: string, name: string, { body, query }: FakeCallOptions): unknown {
    const machine = this.machine(name)
    switch (endpoint) {
      case 'GET /info':
        return this.#infoOf(name)
      case 'GET /swarm':
        return { JoinTokens: { Manager: this.#isManager(name) ? 'M' : 'guess', Worker: 'W' } }
      case 'GET /nodes':
        return [...this.nodes.keys()].map((id) => this.#nodeOf(id))
      case 'GET /nodes/{}':
        return this.#nodeOf(name)
      case 'POST /swarm/init':
      case 'POST /swarm/join':
        machine.isMember = true
        this.nodes.set(name, {
          Role: body?.JoinToken === 'W' ? 'worker' : 'manager',
          Availability: 'active',
        })
        this.#record(body?.JoinToken ? 'join' : 'init', name)
        return name
      case 'POST /nodes/{}/update': {
        const former = this.nodes.get(name)
        assert.ok(body && former)
        this.nodes.set(name, body)
        if (body.Role !== former.Role) this.#record('demote', name)
        if (body.Availability !== former.Availability) this.#record(body.Availability, name)
        return null
      }
      case 'POST /swarm/leave':
        assert.equal(query?.force === true, this.#isManager(name))
        if (query?.force) this.nodes.clear()
        machine.isMember = false
        return this.#record('leave', name)
      case 'DELETE /nodes/{}':
        this.nodes.delete(name)
        return this.#record(query?.force ? 'force-delete' : 'delete', name)
      default:
        throw new Error(`the fake lacks ${endpoint}`)
    }
  }

  #infoOf(name: string): object {
    const { hostname, version, isMember, lies, warnings } = this.machine(name)
    const managers = [...this.nodes.keys()].filter((id) => this.#isManager(id))
    const Swarm = {
      NodeID: isMember ? name : '',
      LocalNodeState: isMember ? 'active' : 'inactive',
      ControlAvailable: this.#isManager(name),
      Nodes: this.nodes.size,
      Managers: managers.length,
      RemoteManagers: managers.map((NodeID) => ({ NodeID, Addr: `${NodeID}:2377` })),
      ...lies,
    }
    return { Name: hostname, Mesh: { Version: version }, Swarm, ...renderWarnings(warnings ?? []) }
  }

  #nodeOf(ID: string): object {
    const { hostname, version, isMember } = this.machine(ID)
    const Spec = this.nodes.get(ID)
    const ManagerStatus = {
      Reachability: isMember ? 'reachable' : 'unreachable',
      Leader: ID === this.nodes.keys().next().value,
    }
    return {
      ID,
      Spec,
      Version: { Index: 1 },
      Status: { State: isMember ? 'ready' : 'down', Addr: '10.0.0.1' },
      Description: { Hostname: hostname, MeshVersion: version, Platform: {} },
      Mesh: {},
      ...(Spec?.Role === 'manager' && { ManagerStatus }),
    }
  }
}

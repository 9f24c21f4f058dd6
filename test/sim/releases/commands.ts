// The commands of `meshctl`, with the planner and the API's own transactions, but without a server. Time passes
// between any two transactions, and a command can end after each.
import { planPut } from '#api/secrets/rotate.ts'
import { ApiError } from '#api/server/api-error.ts'
import { findService } from '#api/server/lookup.ts'
import { renderService } from '#api/services/render-service.ts'
import { planDeployment, type DeployedData } from '#clients/compose/stack/plan.ts'
import type { Stack } from '#clients/compose/stack/stack.ts'
import { Diagnostics } from '#clients/compose/syntax/diagnostics.ts'
import { requestOf, type PlannedDeploy } from '#clients/meshctl/stack/submit.ts'
import { sleep } from '#mesh/base/clock.ts'
import { generateId } from '#mesh/base/ids.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { Change } from '#mesh/catalog/types.ts'
import { nameClaim, typedBody } from '#model/catalog-object.ts'
import { drawTicket } from '#model/cluster/stack-ticket.ts'
import type { RollbackChoice } from '#model/releases/rollback-target.ts'
import type { DeployRequest } from '#model/responses/releases.ts'
import { servicesUsing } from '#model/secret-users.ts'
import { dataByName, versionsOf, type DataSpec } from '#model/secrets/data-object.ts'
import { serviceByName, servicesInStack, type ServiceView } from '#model/service.ts'
import { createNetwork, moveToCurrentSecret, type HandlerState } from '#test/support/api-writes.ts'
import { deployStack, rollBackStack } from '#test/support/release-writes.ts'
import type { ControlWorld } from '../control/world.ts'
import type { OperatorIntent, ReleaseChecker } from './checker.ts'

/** Ends a command, as a lost connection or a killed `meshctl` does. */
class Interrupted extends Error {}

const maxAttempts = 5

/** One run of `meshctl`. */
export class Command {
  readonly #world: ControlWorld
  readonly #checker: ReleaseChecker
  readonly #name: string
  readonly #maxWrites: number
  #writes = 0

  /** @param maxWrites - The command is interrupted before it would make more. */
  constructor(world: ControlWorld, checker: ReleaseChecker, name: string, maxWrites: number) {
    this.#world = world
    this.#checker = checker
    this.#name = name
    this.#maxWrites = maxWrites
  }

  /** Runs one of the methods. A refusal and an interruption only end it. */
  async run(act: (command: Command) => Promise<void>): Promise<void> {
    const { eventCounts, report } = this.#world
    try {
      await act(this)
    } catch (error) {
      if (error instanceof ApiError) eventCounts.count(`refused: ${error.body.code}`)
      else if (error instanceof Interrupted) eventCounts.count(`interrupted: ${error.message}`)
      else if (error instanceof MeshError) eventCounts.count('interrupted: no leader answered')
      else report('no bugs', `${this.#name}: ${(error as Error).stack}`)
    }
  }

  /** `stack deploy`. Its build takes `buildMs`, during which a later deploy may overtake it. */
  async deploy(stack: Stack, prunes: boolean, buildMs: number): Promise<void> {
    const { log, clock, eventCounts } = this.#world
    const beganAtMs = clock.nowMs()
    const ticket = drawTicket(log.catalog, stack.name, beganAtMs)
    await sleep(clock, buildMs)
    await this.#createNetworks(stack)

    await this.#retry(async () => {
      const known = this.#readServices(stack)
      const state = { ...known, data: await this.#stageSecrets(stack) }
      const diagnostics = new Diagnostics()
      const plan = planDeployment(stack, state, { prunes }, diagnostics)
      if (diagnostics.hasErrors) {
        eventCounts.count('refused: by the planner')
        return true
      }

      const mounts = { nodes: new Map(), folders: new Map() }
      const planned = { stack, state, plan, registryAuths: new Map() }
      const request = requestOf(planned, { ticket, prunes, acceptedRisks: [], mounts })
      await this.#pause()
      if (this.#isOutdated(request)) return false

      const { Services, ...options } = request
      const { transactions } = deployStack(this.#world.manager, stack.name, Services, options)
      return this.#store(transactions, { kind: 'deploy', stack, prunes, beganAtMs })
    })
  }

  /** `stack rollback`, with every risk accepted. */
  rollBack(stack: string, choice: RollbackChoice): Promise<void> {
    return this.#retry(() => {
      const { manager } = this.#world
      const intent = { kind: 'rollback', stack, choice, beganAtMs: manager.nowMs } as const
      try {
        return this.#store(rollBackStack(manager, stack, choice).transactions, intent)
      } catch (error) {
        if (error instanceof ApiError) this.#checker.onRollbackRefused(stack, choice, error)
        throw error
      }
    })
  }

  /** `secret rotate`: stores the version, and then updates one service after the other. */
  async rotate(stack: string, content: string): Promise<void> {
    const { log, random } = this.#world
    const name = `${stack}_key`
    const current = dataByName(log.catalog, 'secret', name)
    if (current === undefined) return

    const spec = { ...current.body.Spec, Data: btoa(content) }
    await this.#retry(() => {
      const { changes } = planPut(random, log.catalog, spec, { kind: 'secret', isStaged: false })
      return this.#write(changes, 'a rotation', { kind: 'rotation', stack })
    })
    for (const user of servicesUsing(log.catalog, versionsOf(log.catalog, current))) {
      await this.change(user.name, 'secret', (state, { id }) =>
        moveToCurrentSecret(state, id, name),
      )
    }
  }

  /** A command that writes one service. */
  change(
    name: string,
    part: Extract<OperatorIntent, { kind: 'by hand' }>['part'],
    changesOf: (state: HandlerState, service: ServiceView) => Change[],
  ): Promise<void> {
    return this.#retry(async () => {
      const { manager, log } = this.#world
      const service = serviceByName(log.catalog, name)
      if (service === undefined) return true
      const intent = { kind: 'by hand', name, part, readIndex: log.index } as const
      return this.#write(changesOf(manager, service), 'the update of a service', intent)
    })
  }

  async #createNetworks({ networks }: Stack): Promise<void> {
    const { log, random } = this.#world
    for (const { name, spec } of networks) {
      await this.#retry(async () => {
        if (spec === null || log.catalog.holder(nameClaim('network', name))) return true
        const change = createNetwork(this.#world.manager.view, generateId(random), spec)
        return this.#write([change], 'a network')
      })
    }
  }

  #readServices({ name }: Stack): Omit<PlannedDeploy['state'], 'data'> {
    const { view, nowMs } = this.#world.manager
    const services = servicesInStack(view.catalog, name).map(({ id }) =>
      renderService(findService(view, id), null, view, nowMs),
    )
    const networks = view.catalog
      .list('network')
      .map((it) => ({ Id: it.id, Name: typedBody('network', it).Spec.Name, Scope: 'swarm' }))
    return { services, networks }
  }

  async #stageSecrets({ data }: Stack): Promise<DeployedData[]> {
    const { log, random } = this.#world
    const staged: DeployedData[] = []
    for (const { kind, name, spec } of data) {
      await this.#retry(async () => {
        const put = planPut(random, log.catalog, spec as DataSpec, { kind, isStaged: true })
        const isStored = await this.#write(put.changes, 'a secret')
        if (isStored) {
          staged.push({ kind, name, storedName: name, id: put.id, outcome: put.outcome })
        }
        return isStored
      })
    }
    return staged
  }

  #isOutdated({ Services }: DeployRequest): boolean {
    const { catalog } = this.#world.log
    return Services.some(
      ({ Name, SpecVersion }) => (serviceByName(catalog, Name)?.specVersion ?? 0) !== SpecVersion,
    )
  }

  async #store(
    transactions: readonly (readonly Change[])[],
    intent: OperatorIntent,
  ): Promise<boolean> {
    if (transactions.length > 1) this.#world.eventCounts.count('large release')
    for (const [at, changes] of transactions.entries()) {
      const what = at === 0 ? 'a release' : 'the rest of a large release'
      if (!(await this.#write(changes, what, intent))) return false
    }
    return true
  }

  /** Repeats an attempt that returns false because another write came first. */
  async #retry(attempt: () => Promise<boolean>): Promise<void> {
    for (let left = maxAttempts; left > 0; left--) {
      await this.#pause()
      if (await attempt()) return
    }
    throw new Interrupted('too many conflicts')
  }

  /** Proposes through any manager that runs. It never settles if that one crashes meanwhile. */
  async #write(
    changes: readonly Change[],
    what: string,
    intent?: OperatorIntent,
  ): Promise<boolean> {
    const { machines, raft, clock } = this.#world
    if (changes.length === 0) return true
    const managers = machines.filter(({ role, isUp }) => role === 'manager' && isUp)
    if (this.#writes >= this.#maxWrites) throw new Interrupted(`before ${what}`)

    const request = `${this.#name} ${this.#writes++}`
    if (intent !== undefined) this.#checker.expect(request, intent)
    const transaction = { request, atMs: clock.nowMs(), changes }
    return (await raft.propose(this.#world.pick(managers).id, transaction)).kind === 'applied'
  }

  #pause(): Promise<void> {
    return sleep(this.#world.clock, this.#world.random.below(300))
  }
}

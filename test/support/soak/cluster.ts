import { execFileSync } from 'node:child_process'
import { chmodSync, copyFileSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { orNull } from '#mesh/base/mesh-error.ts'
import { condaProgram } from '../conda-program.ts'
import { runProgram, type ProgramOutput } from '../daemon.ts'
import { packImage } from '../docker/program-image.ts'
import { Lan, namespacesUnavailable } from '../namespaces.ts'
import { libfaketime, SoakMachine } from './machine.ts'
import { clientAddress, image, imageContents, projectFile, pushedImage } from './stacks.ts'
import { strangerAddress, subnet } from './stacks.ts'

/** The role of each node at the start of every round. */
export const roles = { n1: 'manager', n2: 'manager', n3: 'manager', n4: 'worker' } as const
export type MachineName = keyof typeof roles
export const machineNames = Object.keys(roles) as MachineName[]

/** The machine of the Compose project. */
export const projectMachine: MachineName = 'n2'

/** Returns why the soak test cannot run on this machine, or null if it can. */
export const soakUnavailable = (): string | null =>
  namespacesUnavailable('dockerd', 'busybox', 'nft', 'mkfs.ext4', 'rsync', 'restic', 'rclone') ??
  (libfaketime === undefined ? 'libfaketime is not installed' : null)

const ip = (command: string): void => void execFileSync('ip', command.split(' '))

/** Four machines on a LAN. The test's own network namespace is on it too, for the clients. */
export class SoakCluster implements AsyncDisposable {
  readonly dir = mkdtempSync(join(tmpdir(), 'soak-'))
  readonly machines: SoakMachine[] = []
  readonly #scope = new AsyncDisposableStack()
  #composeProgram = ''

  /** Boots the machines. Their daemons wait for `swarm init` or `swarm join`. */
  async boot(heapProbe?: readonly string[]): Promise<void> {
    const scope = this.#scope
    chmodSync(this.dir, 0o755)
    scope.defer(() => rmSync(this.dir, { recursive: true, force: true, maxRetries: 5 }))
    this.#composeProgram = await condaProgram('docker-compose')
    this.writeProject('wiki', projectFile, 'wiki-0')

    const addresses = machineNames.map((_, at) => [`${subnet}.${at + 1}`])
    const lan = scope.use(new Lan('soak', addresses))
    ip(`link add soak up type veth peer name clients netns ${lan.wire.name}`)
    scope.defer(() => ip('link del soak'))
    ip(`-n ${lan.wire.name} link set clients master br0 up`)
    for (const address of [clientAddress, strangerAddress]) ip(`addr add ${address}/24 dev soak`)

    for (const at of machineNames.keys()) {
      this.machines.push(scope.use(new SoakMachine(lan, at + 1, this.dir, heapProbe)))
    }
    await Promise.all(this.machines.map((machine) => machine.boot()))

    const { archive, flags } = await packImage(this.dir, imageContents)
    await Promise.all(
      this.machines.map((it) => it.engine.docker('import', ...flags, archive, image)),
    )
    await this.machine('n1').engine.docker('import', ...flags, archive, pushedImage)
  }

  machine(name: MachineName): SoakMachine {
    return this.machines[machineNames.indexOf(name)] as SoakMachine
  }

  /** Writes a Compose file and its secret into a folder, and returns the file's path. */
  writeProject(folder: string, file: object, secret: string): string {
    const path = join(this.dir, folder, 'compose.yaml')
    mkdirSync(join(this.dir, folder), { recursive: true })
    writeFileSync(join(this.dir, folder, 'key'), `${secret}\n`)
    writeFileSync(path, JSON.stringify(file))
    return path
  }

  /** Runs Compose on the project, against the engine of its machine. */
  compose(args: readonly string[]): Promise<ProgramOutput> {
    const env = { DOCKER_HOST: `unix://${this.machine(projectMachine).engine.socket}` }
    const project = ['--project-directory', join(this.dir, 'wiki'), '--progress=quiet']
    return runProgram(this.#composeProgram, [...project, ...args], { env })
  }

  /** Copies the logs of the daemons and the engines into a folder. */
  saveLogs(folder: string): void {
    mkdirSync(folder, { recursive: true })
    for (const { name, dir, daemon } of this.machines) {
      const engineLog = join(dir, 'engine/dockerd.log')
      orNull(() => copyFileSync(daemon.logPath, join(folder, `${name}-meshd.log`)))
      orNull(() => copyFileSync(engineLog, join(folder, `${name}-dockerd.log`)))
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#scope.disposeAsync()
  }
}

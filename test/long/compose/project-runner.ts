// Runs one Compose project under real Compose or under meshd, with the same commands for both.
import { mkdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { condaProgram } from '#test/support/conda-program.ts'
import { runProgram, type Daemon, type ProgramOutput } from '#test/support/daemon.ts'
import type { LanEngine } from '#test/support/docker/lan-engine.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

/** What a project did, by the name of each observation. */
export type Observations = Record<string, string>

/** One side of a comparison. */
export interface ProjectRunner {
  /** The project's folder. */
  readonly dir: string
  run(command: 'deploy' | 'stop' | 'start' | 'remove', timeout?: string): Promise<ProgramOutput>
}

/** Returns the runner of a project under Compose. */
export async function underCompose(
  engine: LanEngine,
  name: string,
  dir: string,
): Promise<ProjectRunner> {
  const program = await condaProgram('docker-compose')
  const options = { env: { DOCKER_HOST: `unix://${engine.socket}` }, timeoutMs: 180_000 }
  const commands = { deploy: ['up', '-d'], stop: ['stop'], start: ['start'], remove: ['down'] }
  const project = ['-p', name, '-f', join(dir, 'compose.yaml')]
  return { dir, run: (command) => runProgram(program, [...project, ...commands[command]], options) }
}

/** Returns the runner of a project under meshd. */
export function underMeshd(daemon: Daemon, name: string, dir: string): ProjectRunner {
  const deploy = ['deploy', '--resolve-image', 'never', '-c', join(dir, 'compose.yaml')]
  const commands = { deploy, stop: ['stop'], start: ['start'], remove: ['rm'] }
  return {
    dir,
    async run(command, timeout = '180s') {
      const args = ['stack', ...commands[command], '--timeout', timeout, name]
      const { code, out, err } = await meshctl(daemon.socketPath, args, { speedup: 1 })
      return { code, stdout: out, stderr: err }
    },
  }
}

/** Writes files into a project's folder, by their relative paths. */
export function writeFiles({ dir }: ProjectRunner, files: Readonly<Record<string, string>>): void {
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(dirname(join(dir, name)), { recursive: true })
    writeFileSync(join(dir, name), text)
  }
}

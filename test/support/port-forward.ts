// Runs `meshctl port-forward` in this process, and exchanges data over its ports.
import { connect } from 'node:net'
import { buffer } from 'node:stream/consumers'
import { waitFor } from './eventually.ts'
import { meshctl, type FakeIoOptions, type MeshctlResult } from './fakes/fake-io.ts'

/** A running `meshctl port-forward`. Disposal interrupts it. */
export interface PortForward extends AsyncDisposable {
  /** The local ports, in the order of the command line. */
  readonly ports: readonly number[]
  readonly result: Promise<MeshctlResult>
  /** Both outputs so far. */
  output(): string
}

/** Forwards a free local port to each of `remotePorts`, and waits until all of them listen. */
export async function startPortForward(
  socketPath: string,
  target: string,
  remotePorts: readonly number[],
  options: FakeIoOptions = {},
): Promise<PortForward> {
  const interrupt = new AbortController()
  let output = ''
  let hasEnded = false
  const args = ['port-forward', target, ...remotePorts.map((port) => `:${port}`)]
  const onOutput = (text: string): void => void (output += text)
  const result = meshctl(socketPath, args, {
    ...options,
    speedup: 1,
    interrupt: interrupt.signal,
    onError: onOutput,
    onOutput,
  }).finally(() => (hasEnded = true))
  const ports = (): number[] =>
    Array.from(output.matchAll(/from 127\.0\.0\.1:(\d+)/g), ([, port]) => Number(port))
  await waitFor('the ports are forwarded', () => hasEnded || ports().length >= remotePorts.length)
  if (hasEnded) throw new Error(output)
  return {
    ports: ports(),
    result,
    output: () => output,
    async [Symbol.asyncDispose]() {
      interrupt.abort()
      await result
    },
  }
}

/** Sends `data` to a local port, closes that direction, and returns all that comes back. */
export const sendAndRead = (port: number | undefined, data: string | Buffer): Promise<Buffer> =>
  buffer(connect({ host: '127.0.0.1', port: port ?? 0, allowHalfOpen: true }).end(data))

/** Returns the body of `GET /` on a local port. */
export async function getPage(port: number | undefined): Promise<string> {
  const response = await fetch(`http://127.0.0.1:${port}/`, { headers: { connection: 'close' } })
  return response.text()
}

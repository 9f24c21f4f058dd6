import { execFileSync } from 'node:child_process'
import type { Machine } from '../docker/engine-fixture.ts'

/** Limits what each of the machines sends to a rate such as `1gbit`, with a queue of `latency`, until the result is disposed. */
export function shapeLinks(
  machines: readonly Machine[],
  rate: string,
  latency = '20ms',
): Disposable {
  const tc = (action: string, ...qdisc: string[]): void => {
    for (const { host } of machines.flatMap(({ engine }) => engine ?? [])) {
      execFileSync('tc', ['-n', host.name, 'qdisc', action, 'dev', 'eth0', 'root', ...qdisc])
    }
  }
  tc('add', 'tbf', 'rate', rate, 'burst', '512kb', 'latency', latency)
  return { [Symbol.dispose]: () => tc('del') }
}

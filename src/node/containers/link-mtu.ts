// The MTUs of the machine's links. sysfs may show those of another network namespace, so `ip` is used.
import { readHostRoutes } from '#platform/runtime/host-routes.ts'
import { pathWithSbin, runProgram } from '#platform/runtime/run-program.ts'

/** The MTU of Ethernet in bytes, which is the engine's default. */
export const defaultMtu = 1500

const timeoutMs = 2000

/** Returns the MTU of each link by name. It is empty if `ip` fails or is not installed. */
export async function readLinkMtus(): Promise<ReadonlyMap<string, number>> {
  const options = { isBrief: true, env: { PATH: pathWithSbin() }, timeoutMs }
  const { code, output } = await runProgram('ip', ['-o', 'link'], options)
  const links = (code === 0 ? String(output) : '').matchAll(/^\d+: ([^:@\s]+).*? mtu (\d+)/gm)
  return new Map(Array.from(links, ([, device = '', mtu]) => [device, Number(mtu)]))
}

/** Returns the link of the IPv4 default route if its MTU is below the default, and otherwise null. */
export async function findSmallUplink(
  mtus: ReadonlyMap<string, number>,
): Promise<{ readonly device: string; readonly mtu: number } | null> {
  const routes = await readHostRoutes()
  const device = routes.find(({ destination }) => destination === '0.0.0.0/0')?.device ?? ''
  const mtu = mtus.get(device) ?? defaultMtu
  return mtu < defaultMtu ? { device, mtu } : null
}

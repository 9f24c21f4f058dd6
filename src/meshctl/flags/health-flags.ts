import { usageError } from '../command-error.ts'
import {
  containerPath,
  valueAt,
  valueFlag,
  withValue,
  type FlagParser,
  type FlagSpec,
} from './flag-specs.ts'
import { booleanOptions } from './flag-values.ts'
import { parseCount, parseDurationNs } from './value-parsers.ts'

const disableFlag = 'no-healthcheck'
const testPath = containerPath('Healthcheck', 'Test')

const healthFlag = (
  flags: string,
  help: string,
  key: string,
  parse: FlagParser<unknown>,
): FlagSpec => valueFlag(flags, help, { path: containerPath('Healthcheck', key), parse })

const settings: readonly FlagSpec[] = [
  healthFlag(
    '--health-cmd <command>',
    'Shell command that checks whether the container is healthy',
    'Test',
    (_flag, text) => (text === '' ? undefined : ['CMD-SHELL', text]),
  ),
  healthFlag(
    '--health-interval <duration>',
    'Time between health checks',
    'Interval',
    parseDurationNs,
  ),
  healthFlag(
    '--health-timeout <duration>',
    'Maximum time for one health check',
    'Timeout',
    parseDurationNs,
  ),
  healthFlag(
    '--health-retries <count>',
    'Failed checks in a row that make the container unhealthy',
    'Retries',
    parseCount,
  ),
  healthFlag(
    '--health-start-period <duration>',
    'Startup time during which failed checks do not count',
    'StartPeriod',
    parseDurationNs,
  ),
  healthFlag(
    '--health-start-interval <duration>',
    'Time between health checks during the start period',
    'StartInterval',
    parseDurationNs,
  ),
]

const settingNames = settings
  .flatMap(({ options }) => options('create'))
  .map((option) => option.attributeName())

/**
 * Any `--health-*` flag re-enables a disabled check, with the image's command unless it sets one.
 */
const noHealthcheckFlag: FlagSpec = {
  options: () =>
    booleanOptions(
      `--${disableFlag}`,
      "Disable the health check, including the image's HEALTHCHECK",
    ),
  apply(spec, flags) {
    const hasSettings = flags.has(...settingNames)
    if (flags.isOn(disableFlag) === true) {
      if (hasSettings) throw usageError(`--${disableFlag} cannot be combined with --health-* flags`)
      return withValue(spec, containerPath('Healthcheck'), { Test: ['NONE'] })
    }
    const [kind] = (valueAt(spec, testPath) ?? []) as readonly string[]
    return hasSettings && kind === 'NONE' ? withValue(spec, testPath, undefined) : spec
  },
}

/** The flags that set a container's `Healthcheck`. */
export const healthFlags: readonly FlagSpec[] = [noHealthcheckFlag, ...settings]

// The responses of `/mesh/settings`.
import type { MissingNode } from '../stats/stats-api.ts'

/** A setting of `meshd up` that does not come from a default. `GET /mesh/settings/self` lists them. */
export interface GivenSetting {
  /** The flag without its dashes. */
  readonly Name: string
  readonly Value: string
  readonly Source: 'flag' | 'variable' | 'file' | 'saved'
  /** Where it is changed: a command with its flag, a variable, or the path of a file. */
  readonly Place: string
}

/** One setting in effect. */
export interface ApiSetting extends Omit<GivenSetting, 'Source'> {
  /**
   * What the setting applies to: `swarm`, `cluster`, `edge`, `http ports`, `node NAME` or
   * `service NAME`.
   */
  readonly Scope: string
  /** Where the value comes from. `set`: a command has set it. */
  readonly Source: GivenSetting['Source'] | 'default' | 'set' | 'label'
}

/** The response of `GET /mesh/settings`. */
export interface ApiSettings {
  readonly Settings: readonly ApiSetting[]
  /** The nodes whose own settings are not known. */
  readonly Missing: readonly MissingNode[]
}

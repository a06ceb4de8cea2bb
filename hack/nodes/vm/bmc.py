"""Runs the Redfish emulator of sushy-tools for one machine, which is on while its QEMU runs.

It runs in the environment that hack/nodes/build.sh creates, and takes the emulator's own flags.
"""

import os
from pathlib import Path

import bcrypt
from sushy_tools.emulator.main import app, main

DIRECTORY = Path(os.environ["MACHINE_DIRECTORY"])


def get_power_state(_identity: str) -> str:
    pid = int((DIRECTORY / "qemu.pid").read_text())
    return "On" if Path(f"/proc/{pid}").exists() else "Off"


if __name__ == "__main__":
    digest = bcrypt.hashpw(os.environ["PASSWORD"].encode(), bcrypt.gensalt(rounds=4))
    (DIRECTORY / "htpasswd").write_bytes(b"unmoor:" + digest)
    system = {"uuid": os.environ["MACHINE_UUID"], "name": DIRECTORY.name, "nics": []}
    app.configure(
        extra_config={
            "SUSHY_EMULATOR_AUTH_FILE": str(DIRECTORY / "htpasswd"),
            "SUSHY_EMULATOR_STATE_DIR": str(DIRECTORY / "sushy"),
            "SUSHY_EMULATOR_FAKE_DRIVER": True,
            "SUSHY_EMULATOR_FAKE_SYSTEMS": [system],
        }
    )
    # The emulator has no driver for QEMU without libvirt.
    app.systems.get_power_state = get_power_state
    main()

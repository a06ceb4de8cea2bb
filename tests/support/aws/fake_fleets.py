"""Adds price-based choice, capacity errors, client tokens, lag and slow shutdowns to moto."""

import base64
import threading
from fnmatch import fnmatchcase
from typing import NamedTuple

from tests.support.aws.wire import ServiceError

MAX_USER_DATA_BYTES = 16_384
MAX_FILTER_VALUES = 200
STATE_FILTER = "instance-state-name"
SHUTTING_DOWN = {"Code": 32, "Name": "shutting-down"}


class Launch(NamedTuple):
    """One launched instance, with the launch template data that it was started from."""

    instance_id: str
    override: dict
    capacity_type: str
    template: dict
    visible_at: float

    @property
    def user_data(self):
        return base64.b64decode(self.template["UserData"]).decode()


class Fleets:
    """``capacity_errors`` maps (type, zone, capacity type) patterns to an error code.

    ``lag_s``: how long a new instance is unknown to every call but CreateFleet.
    ``shutdown_s``: how long a terminated instance is described as shutting down. A change also
    applies to those that were terminated earlier.
    """

    def __init__(self, aws):
        self.aws = aws
        self.capacity_errors = {}
        self.lag_s = 0.0
        self.shutdown_s = 0.0
        self.launches = {}
        self.terminated_at = {}
        self._by_token = {}
        self._lock = threading.Lock()
        self.handlers = {
            "ec2:CreateFleet": self.create_fleet,
            "ec2:CreateLaunchTemplate": self._create_launch_template,
            "ec2:DescribeInstances": self._describe_instances,
            "ec2:TerminateInstances": self._terminate_instances,
        }

    def exhaust_capacity(self, instance_type="*", zone="*", capacity_type="*", code=""):
        pattern = (instance_type, zone, capacity_type)
        self.capacity_errors[pattern] = code or "InsufficientInstanceCapacity"

    def is_shutting_down(self, instance_id):
        since = self.terminated_at.get(instance_id)
        return since is not None and self.aws.clock.now().mono < since + self.shutdown_s

    def create_fleet(self, params):
        if params.get("DryRun"):
            raise ServiceError("DryRunOperation", status=412)
        with self._lock:
            token = params["ClientToken"]
            if len(token) > 64:
                raise ServiceError("InvalidParameterValue", "ClientToken is too long")
            if token not in self._by_token:
                self._by_token[token] = (params, self._launch(params))
            first_params, response = self._by_token[token]
            if first_params != params:
                raise ServiceError("IdempotentParameterMismatch")
            return response

    def _launch(self, params):
        capacity_type = params["TargetCapacitySpecification"]["DefaultTargetCapacityType"]
        count = params["TargetCapacitySpecification"]["TotalTargetCapacity"]
        options = [
            {"LaunchTemplateSpecification": config["LaunchTemplateSpecification"], "Overrides": row}
            for config in params["LaunchTemplateConfigs"]
            for row in config["Overrides"]
        ]
        options.sort(key=lambda option: self._price(option["Overrides"], capacity_type))
        errors = []
        for option in options:
            result = {"LaunchTemplateAndOverrides": option, "Lifecycle": capacity_type}
            if code := self._capacity_error(option["Overrides"], capacity_type):
                errors.append(result | {"ErrorCode": code, "ErrorMessage": f"{code} (fake)"})
                continue
            instance = {
                "InstanceIds": [self._start(params, option, capacity_type) for _ in range(count)],
                "InstanceType": option["Overrides"]["InstanceType"],
            }
            return {"Instances": [result | instance], "Errors": errors or None}
        return {"Errors": errors}

    def _price(self, override, capacity_type):
        name = override["InstanceType"]
        if capacity_type == "spot":
            return self.aws.spot_prices.get((name, override["AvailabilityZone"]), 1e9)
        return self.aws.on_demand_prices.get(name, 1e9)

    def _capacity_error(self, override, capacity_type):
        offering = (override["InstanceType"], override["AvailabilityZone"], capacity_type)
        codes = (
            code
            for pattern, code in self.capacity_errors.items()
            if all(map(fnmatchcase, offering, pattern, strict=False))
        )
        return next(codes, "")

    def _start(self, params, option, capacity_type):
        specification, override = option["LaunchTemplateSpecification"], option["Overrides"]
        name = {"LaunchTemplateName": specification["LaunchTemplateName"]}
        self.aws.forward("ec2:DescribeLaunchTemplates", {"LaunchTemplateNames": [*name.values()]})
        versions = self.aws.forward("ec2:DescribeLaunchTemplateVersions", name)
        template = versions["LaunchTemplateVersions"][-1]["LaunchTemplateData"]
        configs = [{"LaunchTemplateSpecification": specification, "Overrides": [override]}]
        target = {"DefaultTargetCapacityType": capacity_type, "TotalTargetCapacity": 1}
        single = {"LaunchTemplateConfigs": configs, "TargetCapacitySpecification": target}
        fleet = self.aws.forward("ec2:CreateFleet", params | single)
        (instance_id,) = fleet["Instances"][0]["InstanceIds"]
        visible_at = self.aws.clock.now().mono + self.lag_s
        self.launches[instance_id] = Launch(
            instance_id, override, capacity_type, template, visible_at
        )
        return instance_id

    def _is_hidden(self, instance_id):
        launch = self.launches.get(instance_id)
        return launch is not None and self.aws.clock.now().mono < launch.visible_at

    def _create_launch_template(self, params):
        user_data = base64.b64decode(params["LaunchTemplateData"].get("UserData", ""))
        if len(user_data) > MAX_USER_DATA_BYTES:
            raise ServiceError("InvalidUserData.Malformed", "User data is limited to 16384 bytes")
        with self._lock:
            return self.aws.forward("ec2:CreateLaunchTemplate", params)

    def _describe_instances(self, params):
        if sum(len(term["Values"]) for term in params.get("Filters", ())) > MAX_FILTER_VALUES:
            raise ServiceError("FilterLimitExceeded")
        filters = {term["Name"]: term["Values"] for term in params.get("Filters", ())}
        if profiles := filters.get("iam-instance-profile.arn"):
            return self._describe_by_profile({arn.rpartition("/")[2] for arn in profiles})
        # moto terminates an instance at once, so it cannot filter by state.
        states = filters.get(STATE_FILTER)
        others = {"Filters": [f for f in params.get("Filters", ()) if f["Name"] != STATE_FILTER]}
        with self._lock:
            response = self.aws.forward("ec2:DescribeInstances", params | others)
        instances = (
            instance | self._get_corrections(instance["InstanceId"])
            for reservation in response["Reservations"]
            for instance in reservation["Instances"]
            if not self._is_hidden(instance["InstanceId"])
        )
        matches = (i for i in instances if states is None or i["State"]["Name"] in states)
        return {"Reservations": [{"Instances": [instance]} for instance in matches]}

    def _describe_by_profile(self, names):
        """Filter by the instance profile of the launch template, which moto drops."""
        reservations = self._describe_instances({})["Reservations"]
        ids = {
            launch.instance_id
            for launch in self.launches.values()
            if launch.template["IamInstanceProfile"]["Name"] in names
        }
        return {"Reservations": [r for r in reservations if r["Instances"][0]["InstanceId"] in ids]}

    def _get_corrections(self, instance_id):
        """Return the fields of an instance that moto drops or does not model."""
        fields = {"State": SHUTTING_DOWN} if self.is_shutting_down(instance_id) else {}
        launch = self.launches.get(instance_id)
        if launch and launch.capacity_type == "spot":
            fields["SpotInstanceRequestId"] = f"sir-{instance_id[-8:]}"
        if launch and "NetworkInterfaces" in launch.template:
            groups = launch.template["NetworkInterfaces"][0]["Groups"]
            fields["SecurityGroups"] = [{"GroupId": group} for group in groups]
        return fields

    def _terminate_instances(self, params):
        for instance_id in filter(self._is_hidden, params["InstanceIds"]):
            message = f"The instance ID '{instance_id}' does not exist"
            raise ServiceError("InvalidInstanceID.NotFound", message)
        with self._lock:
            response = self.aws.forward("ec2:TerminateInstances", params)
            for instance_id in params["InstanceIds"]:
                self.terminated_at.setdefault(instance_id, self.aws.clock.now().mono)
            return response

"""Adds price-based choice, capacity errors, client tokens and lag to moto's CreateFleet."""

import base64
import threading
from fnmatch import fnmatchcase
from typing import NamedTuple

from tests.support.aws.wire import ServiceError

MAX_USER_DATA_BYTES = 16_384
MAX_FILTER_VALUES = 200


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
    """

    def __init__(self, aws):
        self.aws = aws
        self.capacity_errors = {}
        self.lag_s = 0.0
        self.launches = {}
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

    def create_fleet(self, params):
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
                "InstanceIds": [self._start(params, option, capacity_type)],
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
            if all(map(fnmatchcase, offering, pattern))
        )
        return next(codes, "")

    def _start(self, params, option, capacity_type):
        specification, override = option["LaunchTemplateSpecification"], option["Overrides"]
        name = {"LaunchTemplateName": specification["LaunchTemplateName"]}
        self.aws.forward("ec2:DescribeLaunchTemplates", {"LaunchTemplateNames": [*name.values()]})
        versions = self.aws.forward("ec2:DescribeLaunchTemplateVersions", name)
        template = versions["LaunchTemplateVersions"][-1]["LaunchTemplateData"]
        configs = [{"LaunchTemplateSpecification": specification, "Overrides": [override]}]
        fleet = self.aws.forward("ec2:CreateFleet", params | {"LaunchTemplateConfigs": configs})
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
        with self._lock:
            reservations = self.aws.forward("ec2:DescribeInstances", params)["Reservations"]
        instances = [
            instance | self._from_template(instance["InstanceId"])
            for reservation in reservations
            for instance in reservation["Instances"]
            if not self._is_hidden(instance["InstanceId"])
        ]
        return {"Reservations": [{"Instances": [instance]} for instance in instances]}

    def _describe_by_profile(self, names):
        """Filter by the instance profile of the launch template, which moto drops."""
        reservations = self._describe_instances({})["Reservations"]
        ids = {
            launch.instance_id
            for launch in self.launches.values()
            if launch.template["IamInstanceProfile"]["Name"] in names
        }
        return {"Reservations": [r for r in reservations if r["Instances"][0]["InstanceId"] in ids]}

    def _from_template(self, instance_id):
        """Restore the security groups of the launch template, which moto drops."""
        launch = self.launches.get(instance_id)
        if launch is None or "NetworkInterfaces" not in launch.template:
            return {}
        groups = launch.template["NetworkInterfaces"][0]["Groups"]
        return {"SecurityGroups": [{"GroupId": group} for group in groups]}

    def _terminate_instances(self, params):
        for instance_id in filter(self._is_hidden, params["InstanceIds"]):
            message = f"The instance ID '{instance_id}' does not exist"
            raise ServiceError("InvalidInstanceID.NotFound", message)
        with self._lock:
            return self.aws.forward("ec2:TerminateInstances", params)
